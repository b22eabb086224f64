"""Gives runs read access to job definitions and their secrets."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from copy import copy
from typing import TYPE_CHECKING, NamedTuple

from decube.jobs.definitions.account_policy import require_authorized_steps
from decube.jobs.definitions.arguments import RunArguments, arguments_weight, resolve_arguments
from decube.jobs.definitions.secret_sources.reader import SecretReader
from decube.jobs.definitions.step_jobs import read_step_jobs, validate_passed_arguments
from decube.jobs.definitions.validation import may_run
from decube.jobs.namespaces import beside
from decube.kit.errors import Corrupt, Denied, Invalid, NotFound
from decube.kit.offload import LARGE, offload
from decube.kit.tasks import for_each_concurrently

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterable, Mapping

    from decube.access.users import User
    from decube.jobs.definitions.secret_sources.reader import SecretSources
    from decube.jobs.definitions.secrets import SecretService
    from decube.jobs.definitions.service import DefinitionService
    from decube.jobs.types import Job, SecretName, Step, StepJob


class UnsetSecret(NamedTuple):
    """A secret that a job declares, and that has no value."""

    job: str
    name: str

    @property
    def command(self) -> str:
        """The command that sets it."""
        return f"decube jobs secrets set {self.job} {self.name}"


class JobCatalog:
    """Looks up jobs, admits requests to run them, and decrypts their secrets."""

    def __init__(
        self, jobs: DefinitionService, secrets: SecretService, sources: SecretSources | None = None
    ) -> None:
        self._sources = sources
        self._reader: SecretReader | None = None
        self.get: Callable[[str], Awaitable[Job]] = jobs.get
        self._possible_workflows = jobs.possible_workflows
        self.seal = secrets.seal
        self.open = secrets.open
        self._secret_names: Callable[[str], Awaitable[tuple[str, ...]]] = secrets.names
        self._secret_values: Callable[[str], Awaitable[dict[str, str]]] = secrets.of_job

    def cached(self, *assumed: Job) -> JobCatalog:
        """Return a catalog for one request, which reads each job and its secrets only once.

        `assumed` replace the stored definitions, as in a dry run.
        """
        catalog = copy(self)
        catalog.get = _memoized(self.get, {job.metadata.name: job for job in assumed})
        catalog._secret_names = _memoized(self._secret_names, {})  # noqa: SLF001 - its own class
        catalog._secret_values = _memoized(self._secret_values, {})  # noqa: SLF001
        catalog._reader = self._sources and SecretReader(self._sources)  # noqa: SLF001
        return catalog

    async def jobs_reaching(self, target: str, names: Iterable[str]) -> set[str]:
        """Return those of the named jobs that are `target`, or run it as a step at any depth."""
        distinct = set(names)
        reaching = distinct & {target}

        async def check(name: str) -> None:
            await asyncio.sleep(0)  # reading from the embedded store never suspends
            if target in await self.reachable_jobs(name):
                reaching.add(name)

        await for_each_concurrently(await self._possible_workflows(distinct - reaching), check)
        return reaching

    async def reachable_jobs(self, name: str, *, is_certain: bool = False) -> dict[str, Job]:
        """Return a job and those that its steps name at any depth, without unreadable ones.

        With `is_certain`, steps that run only under a condition or after a failure do not count.
        """
        jobs: dict[str, Job] = {}
        remaining = [name]
        while remaining:
            if (name := remaining.pop()) not in jobs:
                with suppress(NotFound, Invalid, Corrupt):
                    jobs[name] = await self.get(name)
                    remaining += (
                        beside(name, step.job)
                        for step in jobs[name].spec.steps
                        if step.job and not (is_certain and _is_conditional(step))
                    )
        return jobs

    async def authorize(self, name: str, user: User) -> None:
        """Raise `Denied` unless a user may run a job, and all that its steps name.

        This guards every change of a schedule or trigger, except pausing and deleting it. A job
        that is gone denies nobody, so that these can move to another one.
        """
        for job in (await self.reachable_jobs(name)).values():
            _authorize(job, user)

    async def admit(self, job: Job, user: User, given: Mapping[str, str]) -> RunArguments:
        """Authorize a user to run a job and validate the arguments. Raises `Denied`, `Invalid`."""
        _authorize(job, user)
        if not given and not job.spec.env_vars.args:
            return RunArguments({}, {})
        return await offload(arguments_weight(job, given), resolve_arguments, job, given)

    async def admit_steps(
        self, job: Job, user: User, arguments: RunArguments
    ) -> dict[str, StepJob]:
        """Authorize a user to run the jobs that a workflow names, and return them.

        Raises `Denied`, and `Invalid` if one of them does not fit its step or the arguments.
        """
        read: dict[str, Job] = {job.metadata.name: job}
        jobs = await read_step_jobs(job.metadata.name, job.spec, _memoized(self.get, read))
        for reached in read.values():
            _authorize(reached, user)
            require_authorized_steps(reached, jobs)
        # Up to 1,000 steps validate each value, with patterns that may not be compiled yet.
        weight = LARGE * any(named.spec.env_vars.args for named in jobs.values())
        values = arguments.plain | arguments.secret
        await offload(weight, validate_passed_arguments, job.spec, jobs, values)
        return jobs

    async def unset_secrets(self, job: str) -> list[UnsetSecret]:
        """Return the secrets without a value, for which a successful run of a job would wait."""
        unset: list[UnsetSecret] = []
        for owner, definition in (await self.reachable_jobs(job, is_certain=True)).items():
            declared = [
                secret.name for secret in definition.spec.env_vars.secrets if not secret.source
            ]
            present = await self._secret_names(owner) if declared else ()
            unset += (UnsetSecret(owner, name) for name in declared if name not in present)
        return unset

    async def secret(self, job: str, name: str) -> str:
        """Return the value of one secret of a job, "" if it is unset. Raises `DecubeError`."""
        with suppress(NotFound):
            for secret in (await self.get(job)).spec.env_vars.secrets:
                if secret.name == name and secret.source:
                    return await self._find_in_source(job, secret)
        return (await self._secret_values(job)).get(name, "")

    async def read_source(self, job: str, secret: SecretName) -> str:
        """Return the value of a secret that has a source. Raises like `SecretReader.read`."""
        if self._sources is None:
            raise NotFound(f"this server cannot read {secret.source}")
        return await (self._reader or SecretReader(self._sources)).read(job, secret)

    async def _find_in_source(self, job: str, secret: SecretName) -> str:
        try:
            return await self.read_source(job, secret)
        except NotFound:
            return ""

    async def secrets(self, job: str, sealed: str) -> Mapping[str, str]:
        """Return a job's secrets and a run's secret arguments, decrypted. Raises `KeyMissing`."""
        return {**await self._secret_values(job), **self.open(sealed)}


def _memoized[T](
    read: Callable[[str], Awaitable[T]], cache: dict[str, T]
) -> Callable[[str], Awaitable[T]]:
    async def read_once(name: str) -> T:
        if name not in cache:
            cache[name] = await read(name)
        return cache[name]

    return read_once


def _is_conditional(step: Step) -> bool:
    return bool(step.conditions) or step.when == "failure"


def _authorize(job: Job, user: User) -> None:
    if not may_run(job, user):
        groups = ", ".join(job.spec.authorized_groups)
        raise Denied(
            f"{user.name} may not run job {job.metadata.name}: only members of {groups} may",
            user=user.name,
            hint="an administrator can create a token with a group: `decube access tokens "
            f"create {user.name} --group {job.spec.authorized_groups[0]}`",
        )
