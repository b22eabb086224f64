"""Checks the choices of every run at its start, and shows users what they can choose."""

from __future__ import annotations

from copy import copy
from typing import TYPE_CHECKING, NamedTuple

from decube.jobs.choices.machines import MachineChooser, involves_machine_choice
from decube.jobs.definitions.choice_rules import computed_parameters
from decube.jobs.definitions.step_jobs import read_step_jobs
from decube.jobs.runs.states import fail_pending
from decube.jobs.types import NO_CHOICE
from decube.kit.errors import Corrupt, Invalid, NotFound, Unavailable

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Mapping, Sequence
    from datetime import datetime

    from decube.jobs.choices.parameters import ComputedChoices
    from decube.jobs.runs.dispatch.dispatcher import Dispatcher
    from decube.jobs.runs.types import Run, RunSpec
    from decube.jobs.types import Job, MachineChoice, StepJob


class ParameterChoices(NamedTuple):
    """The current choices of a parameter, or the `error` that says why there are none."""

    name: str
    choices: list[str]
    error: str = ""


class ChoiceService:
    """Resolves choices of machines, and checks arguments against computed choices."""

    def __init__(
        self,
        get_job: Callable[[str], Awaitable[Job]],
        computed: ComputedChoices,
        dispatcher: Dispatcher,
    ) -> None:
        self._get_job = get_job
        self._computed = computed
        self._sessions = dispatcher.sessions
        self._known = dispatcher.known

    async def admit_run(self, job: Job, run: RunSpec) -> RunSpec:
        """Return a new run with its machines. Raises `Invalid` and `Unavailable`."""
        await self._computed.check(job, job.spec, run.arguments)
        if run.machines == NO_CHOICE and not involves_machine_choice(job.spec, run.step_jobs):
            return run
        return (await self._chooser(job, run.step_jobs)).apply(run)

    def with_jobs(self, get_job: Callable[[str], Awaitable[Job]]) -> ChoiceService:
        """Return a service that reads other definitions, such as those of a staged commit."""
        other = copy(self)
        other._get_job = get_job  # noqa: SLF001 - its own class
        return other

    async def admit_stored(
        self, name: str, arguments: Mapping[str, str], choice: MachineChoice
    ) -> None:
        """Raise like `admit_run` for a schedule or trigger, so that a typo shows at once."""
        job = await self._get_job(name)
        await self._computed.check(job, job.spec, arguments)
        (await self._chooser(job)).choose(choice)

    async def admit_steps(self, parent: Run, children: Sequence[Run], now: datetime) -> list[Run]:
        """Return the new runs of steps. One whose argument is not among the choices has failed.

        An earlier step can create what a later one names, so the workflow's start is too early.
        """
        jobs = {step.name: step.job for step in parent.spec.steps}
        admitted = []
        for child in children:
            named = parent.spec.step_jobs.get(jobs[child.spec.step])
            try:
                if named is not None and computed_parameters(named.spec):
                    job = await self._get_job(child.spec.job)
                    await self._computed.check(job, named.spec, child.spec.arguments)
            except (Invalid, NotFound, Corrupt) as error:
                admitted.append(fail_pending(child, error.message, now))
            else:
                admitted.append(child)
        return admitted

    async def of_parameters(self, name: str) -> list[ParameterChoices]:
        """Return the computed choices of a job's parameters. Raises `NotFound`."""
        job, found = await self._get_job(name), []
        for parameter, source in computed_parameters(job.spec):
            try:
                choices = await self._computed.of_parameter(job, parameter, source)
            except (Invalid, Unavailable) as error:
                found.append(ParameterChoices(parameter.name, [], error.message))
            else:
                found.append(ParameterChoices(parameter.name, choices))
        return found

    async def machines_of(self, name: str) -> MachineChooser:
        """Return what matches choices for a job. Raises `NotFound` and `Invalid`."""
        return await self._chooser(await self._get_job(name))

    async def _chooser(self, job: Job, jobs: Mapping[str, StepJob] | None = None) -> MachineChooser:
        name = job.metadata.name
        if jobs is None:
            jobs = await read_step_jobs(name, job.spec, self._get_job) if job.spec.steps else {}
        await self._sessions.cache.wait_until_loaded()
        await self._known.cache.wait_until_loaded()
        offers, absent = self._sessions.offers(), self._known.absent_offers()
        return MachineChooser(name, job.spec, jobs, offers, absent)
