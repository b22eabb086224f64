"""The calls of Octavius' executors: register, ping, get a job, and report about it.

Octavius' executor exits after an error of any call, so a late report is not one.
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Final

from decube.kit.errors import Conflict, Unauthenticated
from decube.parts.jobs.compat.octavius.executors import job_id_of, read_job_id
from decube.parts.jobs.compat.octavius.registrations import name_of
from decube.parts.jobs.executor.secret_forms import forms_of
from decube.parts.jobs.executor.supervisor.masking import Mask
from decube.parts.jobs.logs.blocks import LogId
from decube.parts.jobs.protocol import Report
from decube.pb.octavius import octavius_pb2 as pb

if TYPE_CHECKING:
    from collections.abc import Iterable

    from decube.parts.jobs.api.local_access import LocalAccess
    from decube.parts.jobs.api.services import Environment
    from decube.parts.jobs.compat.octavius.executors import OctaviusExecutors
    from decube.parts.jobs.compat.octavius.registrations import Registrations
    from decube.parts.jobs.logs.writer import Appending
    from decube.parts.jobs.protocol import ReportedState
    from decube.parts.jobs.runs.service import Runs
    from decube.parts.jobs.runs.types import Run
    from decube.serving.part import Caller
_SUCCEEDED: Final = frozenset({"FINISHED", "succeeded"})
_FAILED: Final = {
    "REQUIREMENT_NOT_MET": "a requirement of the job is not met",
    "CREATION_FAILED": "the Kubernetes job could not be created",
    "JOB_CREATION_FAILED": "the Kubernetes job did not start",
    "POD_CREATION_FAILED": "the pod did not start",
    "POD_FAILED": "the pod failed",
    "FETCH_POD_LOG_FAILED": "the log of the pod could not be read",
    "failed": "the job failed",
}
_OUTPUTS_MAX: Final = 10_000


class ExecutorCalls:
    """Translates between messages and the dispatcher."""

    def __init__(
        self,
        access: LocalAccess,
        registrations: Registrations,
        executors: OctaviusExecutors,
        outputs: Outputs,
        runs: Runs,
    ) -> None:
        self._access = access
        self._registrations = registrations
        self._executors = executors
        self._outputs = outputs
        self._runs = runs

    async def register(self, request: pb.RegisterRequest, caller: Caller) -> pb.RegisterResponse:
        """Register an executor."""
        self._access.caller_of(caller)
        _, _, token = caller.authorization.rpartition(" ")
        if not token:
            raise Unauthenticated("an executor of Octavius needs a token, not a certificate")
        await self._registrations.add(request.ID, caller.address, token)
        return pb.RegisterResponse(registered=True)

    async def check(self, request: pb.Ping, caller: Caller) -> pb.HealthResponse:
        """Keep the runs of an executor."""
        self._access.caller_of(caller)
        await self._executors.renew(name_of(request.ID))
        return pb.HealthResponse(received=True)

    async def post_executor_status(self, request: pb.Status, caller: Caller) -> pb.Acknowledgement:
        """Keep the runs of an executor. Its runs show whether it is idle."""
        self._access.caller_of(caller)
        await self._executors.renew(name_of(request.ID))
        return pb.Acknowledgement(received=True)

    async def get(self, request: pb.ExecutorID, caller: Caller) -> pb.Job:
        """Give a run to an executor, if there is one."""
        self._access.caller_of(caller)
        run = await self._executors.next_run(name_of(request.ID))
        if run is None:
            return pb.Job(has_job=False)
        return pb.Job(
            has_job=True,
            jobID=job_id_of(run),
            image_name=run.task.image_name,
            job_data=run.environment,
        )

    async def post_execution_data(
        self, request: pb.ExecutionContext, caller: Caller
    ) -> pb.Acknowledgement:
        """Store the state and the new output of a run. `received` is false if it is too late."""
        self._access.caller_of(caller)
        name, attempt = name_of(request.executorID), read_job_id(request.jobID)
        run = await self._runs.get(attempt.run)
        if not _had(run, attempt.attempt, name):
            return pb.Acknowledgement(received=False)
        has_more = await self._outputs.add(run, attempt.attempt, request.Output)
        state, reason = state_of(request.Status)
        report = Report(run=attempt.run, attempt=attempt.attempt, state=state, reason=reason)
        is_current = await self._executors.report(name, report)
        # A failed pod is reported for each line, and at the end once more.
        if state == "SUCCEEDED" or (state == "FAILED" and not has_more):
            await self._outputs.add(run, attempt.attempt, request.Output, is_end=True)
        return pb.Acknowledgement(received=is_current)


def _had(run: Run, attempt: int, executor: str) -> bool:
    """Return whether an executor has or had an attempt of a run."""
    status = run.status
    return (status.attempt, status.executor) == (attempt, executor) or any(
        (each.number, each.executor) == (attempt, executor) for each in status.attempts
    )


# MERGED What Octavius' executors report about a job, as states of DeCube. Pure.


def state_of(status: str) -> tuple[ReportedState, str]:
    """Return the state that a status means, and the reason of a failure.

    Octavius reports FINISHED for every job whose pod was seen running, whatever its exit code.
    """
    if status in _SUCCEEDED:
        return "SUCCEEDED", ""
    if status in _FAILED:
        return "FAILED", _FAILED[status]
    return "RUNNING", ""


# MERGED The output of jobs on Octavius' executors, which send all of it again for each new line.
# MERGED
# MERGED Secrets are masked here, because these executors do not.


class _Output:
    """One output: how much of it was read, and where its log continues."""

    def __init__(self, secrets: Iterable[str]) -> None:
        self.mask = Mask(forms_of(secrets))
        self.read = 0
        self.offset = 0


class Outputs:
    """The outputs of running jobs, as far as this server saw them.

    One that it does not know is read from its start. The log ignores what it has already.
    """

    def __init__(self, appending: Appending, environment: Environment) -> None:
        self._appending = appending
        self._environment = environment
        self._outputs: dict[LogId, _Output] = {}

    async def add(self, run: Run, attempt: int, text: str, *, is_end: bool = False) -> bool:
        """Append what is new to the log of an attempt, and return whether there was something.

        Raises `Unavailable`, and `KeyMissing` if the secrets cannot be masked.
        """
        log = LogId(int(run.metadata.name), attempt)
        output = self._outputs.pop(log, None) or _Output(await self._secrets(run))
        has_more = len(text.encode()) > output.read
        try:
            await self._append(log, output, text.encode(), is_end=is_end)
        except Conflict:
            # Another server had the log before, or it has ended.
            output = _Output(await self._secrets(run))
            with suppress(Conflict):
                await self._append(log, output, text.encode(), is_end=is_end)
        if not is_end:
            self._outputs[log] = output
            if len(self._outputs) > _OUTPUTS_MAX:
                del self._outputs[next(iter(self._outputs))]
        return has_more

    async def _secrets(self, run: Run) -> list[str]:
        if not run.spec.secret_names:
            return []
        environment = await self._environment(run)
        return [environment[name] for name in run.spec.secret_names if name in environment]

    async def _append(self, log: LogId, output: _Output, content: bytes, *, is_end: bool) -> None:
        masked = output.mask.feed(content[output.read :])
        if is_end:
            masked += output.mask.finish()
        output.read = len(content)
        await self._appending.append(log, output.offset, masked, is_end=is_end)
        output.offset += len(masked)
