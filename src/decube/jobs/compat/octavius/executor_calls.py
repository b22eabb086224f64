"""The RPCs of Octavius' executors: register, heartbeat, fetch a job, and report on it.

An Octavius executor exits on any RPC error, so a stale report is acknowledged instead of rejected.
It resends the whole output for each new line and does not mask secrets, so the server extracts the
new bytes and masks them.
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Final

from decube.jobs.compat.octavius.executors import OctaviusExecutors, job_id_of, parse_job_id
from decube.jobs.compat.octavius.registrations import OctaviusRegistrations, executor_name
from decube.jobs.executor.supervisor.masking import SecretMasker
from decube.jobs.logs.blocks import LogId
from decube.jobs.protocol import Report, ReportedState
from decube.jobs.runs.visibility import require_visible_to
from decube.kit.errors import Conflict, Unauthenticated
from decube.kit.secret_encodings import secret_encodings
from decube.pb.octavius import octavius_pb2 as pb

if TYPE_CHECKING:
    from collections.abc import Iterable

    from decube.jobs.api.local_access import LocalAccess
    from decube.jobs.logs.writer import RunLogWriter
    from decube.jobs.runs.dispatch.environment import Environment
    from decube.jobs.runs.service import RunService
    from decube.jobs.runs.types import Run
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
_CURSORS_MAX: Final = 10_000


class OctaviusExecutorCalls:
    """The gRPC handlers for Octavius' executors."""

    def __init__(
        self,
        access: LocalAccess,
        registrations: OctaviusRegistrations,
        executors: OctaviusExecutors,
        outputs: OutputCollector,
        runs: RunService,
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
        """Record a heartbeat of an executor."""
        self._access.caller_of(caller)
        await self._executors.renew(executor_name(request.ID))
        return pb.HealthResponse(received=True)

    async def post_executor_status(self, request: pb.Status, caller: Caller) -> pb.Acknowledgement:
        """Record an executor's heartbeat, ignoring the status that it reports."""
        self._access.caller_of(caller)
        await self._executors.renew(executor_name(request.ID))
        return pb.Acknowledgement(received=True)

    async def get(self, request: pb.ExecutorID, caller: Caller) -> pb.Job:
        """Assign the next pending run to an executor, if there is one."""
        granted = self._access.caller_of(caller).executor_labels
        run = await self._executors.next_run(executor_name(request.ID), granted)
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
        """Store a run's reported state and new output, unless its attempt was superseded."""
        self._access.caller_of(caller)
        name, attempt = executor_name(request.executorID), parse_job_id(request.jobID)
        run = await self._runs.get(attempt.run)
        require_visible_to(name, run)
        if not _was_assigned_to_executor(run, attempt.attempt, name):
            return pb.Acknowledgement(received=False)
        has_more = await self._outputs.add(run, attempt.attempt, request.Output)
        state, reason = state_of(request.Status)
        report = Report(run=attempt.run, attempt=attempt.attempt, state=state, reason=reason)
        is_current = await self._executors.report(name, report)
        # A failed pod is reported for each line, and at the end once more.
        if state == "SUCCEEDED" or (state == "FAILED" and not has_more):
            await self._outputs.add(run, attempt.attempt, request.Output, is_end=True)
        return pb.Acknowledgement(received=is_current)


def _was_assigned_to_executor(run: Run, attempt: int, executor: str) -> bool:
    """Return whether an attempt of a run is or was assigned to an executor."""
    status = run.status
    return (status.attempt, status.executor) == (attempt, executor) or any(
        (earlier.number, earlier.executor) == (attempt, executor) for earlier in status.attempts
    )


def state_of(status: str) -> tuple[ReportedState, str]:
    """Map an Octavius job status to a run state and a failure reason.

    Octavius reports FINISHED for every job whose pod was seen running, whatever its exit code.
    """
    if status in _SUCCEEDED:
        return "SUCCEEDED", ""
    if status in _FAILED:
        return "FAILED", _FAILED[status]
    return "RUNNING", ""


class _OutputCursor:
    """The progress of one job's output: the bytes read, and the offset in the masked log."""

    def __init__(self, secrets: Iterable[str]) -> None:
        self.mask = SecretMasker(secret_encodings(secrets))
        self.read = 0
        self.offset = 0


class OutputCollector:
    """Turns the cumulative output that Octavius' executors send into masked log appends.

    Output without a cursor on this server is read from its start; the log ignores duplicate bytes.
    """

    def __init__(self, writer: RunLogWriter, environment: Environment) -> None:
        self._writer = writer
        self._environment = environment
        self._outputs: dict[LogId, _OutputCursor] = {}

    async def add(self, run: Run, attempt: int, text: str, *, is_end: bool = False) -> bool:
        """Append the new output to an attempt's log, and return whether there was any.

        Raises `Unavailable`, and `KeyMissing` if the secrets cannot be masked.
        """
        log = LogId(int(run.metadata.name), attempt)
        output = self._outputs.pop(log, None) or _OutputCursor(await self._run_secrets(run))
        has_more = len(text.encode()) > output.read
        try:
            await self._append_masked_output(log, output, text.encode(), is_end=is_end)
        except Conflict:
            # Another server had the log before, or it has ended.
            output = _OutputCursor(await self._run_secrets(run))
            with suppress(Conflict):
                await self._append_masked_output(log, output, text.encode(), is_end=is_end)
        if not is_end:
            self._outputs[log] = output
            if len(self._outputs) > _CURSORS_MAX:
                del self._outputs[next(iter(self._outputs))]
        return has_more

    async def _run_secrets(self, run: Run) -> list[str]:
        if not run.spec.secret_names:
            return []
        environment = await self._environment(run)
        return [environment[name] for name in run.spec.secret_names if name in environment]

    async def _append_masked_output(
        self, log: LogId, output: _OutputCursor, content: bytes, *, is_end: bool
    ) -> None:
        masked = output.mask.feed(content[output.read :])
        if is_end:
            masked += output.mask.finish()
        output.read = len(content)
        await self._writer.append(log, output.offset, masked, is_end=is_end)
        output.offset += len(masked)
