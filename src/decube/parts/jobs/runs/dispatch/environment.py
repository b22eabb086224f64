"""The environment variables of a job: parameters, secrets, and facts of the run.

The facts have Proctor's names. They replace parameters and secrets of the same name.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.kit.errors import NotFound, Unavailable

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.parts.jobs.definitions.catalog import Catalogue
    from decube.parts.jobs.runs.types import Run

_TAG_DEFAULT: Final = "latest"


class Environments:
    """Composes environments with the secrets of a store."""

    def __init__(self, catalogue: Catalogue) -> None:
        self._catalogue = catalogue

    async def of(self, run: Run) -> dict[str, str]:
        """Return the variables of a run. Raises a `DecubeError` if its secrets cannot be read.

        For a run that waits, also raises `Unavailable` while a secret has no value, and `NotFound`
        if nobody can set it, because the job was deleted or changed.
        """
        spec = run.spec
        variables = dict(spec.arguments)
        if spec.secret_names:
            values = await self._catalogue.secrets(spec.job, spec.secret_arguments)
            # A job keeps the values of secrets that it declares no more. Nothing would mask them.
            variables |= {name: values[name] for name in spec.secret_names if name in values}
        if run.status.state == "PENDING":
            await self._check_secrets(run, variables)
        return variables | {
            "EXECUTION_ID": run.metadata.name,
            "JOB_NAME": spec.job,
            "EXECUTION_NAME": f"{spec.job}-{run.metadata.name}",
            "USER_EMAIL": spec.user,
            "IMAGE_TAG": tag_of(spec.task.image_name),
        }

    async def _check_secrets(self, run: Run, variables: Mapping[str, str]) -> None:
        job = run.spec.job
        name = next((name for name in run.spec.secret_names if name not in variables), "")
        if not name:
            return
        again = f"`decube jobs retry {run.metadata.name}` starts the run again"
        try:
            found = await self._catalogue.get(job)
        except NotFound as error:
            raise NotFound(
                f"job {job} was deleted, and its secret {name} with it: {again} after you have "
                "published the job and set the secret"
            ) from error
        if name not in (declared.name for declared in found.spec.env_vars.secrets):
            raise NotFound(f"job {job} has no secret {name} any more: {again} without it")
        raise Unavailable(
            f"secret {name} of job {job} has no value: set it with "
            f"`decube jobs secrets set {job} {name}`, or cancel the run"
        )


def tag_of(image: str) -> str:
    """Return the tag in the name of an image."""
    if not image:
        return ""
    _, colon, tag = image.rpartition("/")[2].partition("@")[0].partition(":")
    return tag if colon else _TAG_DEFAULT
