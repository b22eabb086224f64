"""What runs need from the published jobs and their secrets."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.kit.errors import Denied
from decube.kit.offload import offload
from decube.parts.jobs.definitions.arguments import Arguments, arguments_weight, read_arguments
from decube.parts.jobs.definitions.validation import may_run

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.access.users import User
    from decube.parts.jobs.definitions.secrets import Secrets
    from decube.parts.jobs.definitions.service import Jobs
    from decube.parts.jobs.types import Job


class Catalogue:
    """Checks requests for runs, and composes the secrets of a run."""

    def __init__(self, jobs: Jobs, secrets: Secrets) -> None:
        self._secrets = secrets
        self.get = jobs.get
        self.seal = secrets.seal
        self.open = secrets.open

    async def check(self, job: Job, user: User, given: Mapping[str, str]) -> Arguments:
        """Check a request of a user. Raises `Denied` and `Invalid`."""
        if not may_run(job, user):
            groups = ", ".join(job.spec.authorized_groups)
            raise Denied(
                f"{user.name} may not run job {job.metadata.name}: only members of {groups} may",
                hint="an administrator can create a token with a group: `decube access tokens "
                f"create {user.name} --group {job.spec.authorized_groups[0]}`",
            )
        return await offload(arguments_weight(job, given), read_arguments, job, given)

    async def secret(self, job: str, name: str) -> str:
        """Return one secret of a job, "" without one. Raises `KeyMissing`."""
        return (await self._secrets.of_job(job)).get(name, "")

    async def secrets(self, job: str, sealed: str) -> Mapping[str, str]:
        """Return the secrets of a job, and secret arguments. Raises `KeyMissing`."""
        return {**await self._secrets.of_job(job), **self._secrets.open(sealed)}
