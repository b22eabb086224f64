"""Builds the environment variables of a run: its arguments, secrets and metadata.

The metadata variables have Proctor's names, and override arguments and secrets of the same name.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.jobs.definitions.secret_sources.vault import VaultUnavailable
from decube.jobs.definitions.steps import EXECUTOR_VARIABLE, STEP_VARIABLE, WORKFLOW_VARIABLE
from decube.jobs.namespaces import short_name
from decube.jobs.protocol import TOKEN_VARIABLE
from decube.kit.errors import NotFound, Unavailable

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterable, Mapping

    from decube.jobs.definitions.catalog import JobCatalog
    from decube.jobs.runs.types import Run
    from decube.jobs.types import SecretName

    Environment = Callable[[Run], Awaitable[dict[str, str]]]

_TAG_DEFAULT: Final = "latest"


async def _no_token(run: Run) -> str:
    raise Unavailable(f"job {run.spec.job} has a service_account, but this server issues no tokens")


class EnvironmentBuilder:
    """Builds the environment variables of runs, decrypting their secrets."""

    def __init__(self, catalog: JobCatalog) -> None:
        self._catalog = catalog
        self.issue_token: Callable[[Run], Awaitable[str]] = _no_token

    def for_batch(self) -> Environment:
        """Return a `build` for dispatch, which adds tokens, and reads each job's secrets once."""
        build = EnvironmentBuilder(self._catalog.cached()).build

        async def build_with_token(run: Run) -> dict[str, str]:
            variables = await build(run)
            if run.spec.task.service_account:
                variables[TOKEN_VARIABLE] = await self.issue_token(run)
            return variables

        return build_with_token

    async def build(self, run: Run) -> dict[str, str]:
        """Return a run's environment variables. Raises `DecubeError` if secrets are unreadable.

        For a pending run, also raises `Unavailable` while a secret is unset, and `NotFound` if it
        can never be set, because the job was deleted or no longer declares it, or its source fails.
        """
        spec = run.spec
        variables = dict(spec.arguments)
        if spec.secret_names:
            values = await self._catalog.secrets(spec.job, spec.secret_arguments)
            # Leave out the values of secrets that are no longer declared: nothing would mask them.
            sourced = {secret.name: secret for secret in spec.secret_options if secret.source}
            own = (name for name in spec.secret_names if name in values and name not in sourced)
            variables |= {name: values[name] for name in own}
            variables |= await self._read_sources(run, sourced.values())
        if run.status.state == "PENDING":
            await self._require_secrets(run, variables)
        if spec.parent:
            context = {WORKFLOW_VARIABLE: spec.parent, STEP_VARIABLE: spec.step}
            if spec.executor:
                context[EXECUTOR_VARIABLE] = spec.executor
            # A job that is not a workflow may have parameters with these names.
            variables = context | variables
        if spec.origin is not None:
            variables["DECUBE_COMMIT"] = spec.origin.commit
        return variables | {
            "EXECUTION_ID": run.metadata.name,
            "JOB_NAME": short_name(spec.job),
            "EXECUTION_NAME": f"{short_name(spec.job)}-{run.metadata.name}",
            "USER_EMAIL": spec.user,
            "IMAGE_TAG": image_tag(spec.task.image_name),
        }

    async def _read_sources(self, run: Run, secrets: Iterable[SecretName]) -> dict[str, str]:
        """Read secrets from their sources. A run that may have started does without lost ones."""
        values, is_pending = {}, run.status.state == "PENDING"
        for secret in secrets:
            try:
                values[secret.name] = await self._catalog.read_source(run.spec.job, secret)
            except (NotFound, VaultUnavailable) as error:
                if is_pending:
                    raise NotFound(error.message) from error
                if isinstance(error, VaultUnavailable):
                    raise
        return values

    async def _require_secrets(self, run: Run, variables: Mapping[str, str]) -> None:
        job = run.spec.job
        name = next((name for name in run.spec.secret_names if name not in variables), "")
        if not name:
            return
        run_id = run.spec.parent or run.metadata.name
        retry_hint = f"`decube jobs retry {run_id}` starts the run again"
        try:
            definition = await self._catalog.get(job)
        except NotFound as error:
            raise NotFound(
                f"job {job} was deleted, and its secret {name} with it: {retry_hint} after you "
                "have published the job and set the secret"
            ) from error
        if name not in (declared.name for declared in definition.spec.env_vars.secrets):
            raise NotFound(f"job {job} has no secret {name} any more: {retry_hint} without it")
        raise Unavailable(
            f"secret {name} of job {job} has no value: set it with "
            f"`decube jobs secrets set {job} {name}`, or cancel the run"
        )


def image_tag(image: str) -> str:
    """Return the tag of an image reference, `latest` if it has none."""
    if not image:
        return ""
    _, colon, tag = image.rpartition("/")[2].partition("@")[0].partition(":")
    return tag if colon else _TAG_DEFAULT
