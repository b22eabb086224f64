"""Adds the transfer of files to any runtime.

    download the inputs -> the runtime's job -> upload files and outputs -> ended

To the executor, the transfers are part of the attempt: they use its capacity, and a stop aborts
them. Attempts without inputs, outputs and results pass through. A restarted executor repeats an
unfinished upload, because the runtime keeps the attempt's result and directory until `forget`.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
from dataclasses import dataclass
from functools import partial
from pathlib import PurePath
from typing import TYPE_CHECKING, Final

import structlog
from msgspec.structs import replace

from decube.jobs.executor.runtimes.interface import (
    INPUTS,
    OUTPUTS,
    POD_EXCHANGE_PATH,
    RESULTS,
    SCRIPTS,
    attempt_key,
    parse_attempt_key,
    result_without_job,
)
from decube.jobs.executor.supervisor.directories import RunDirectory
from decube.jobs.executor.transfers.directory import ExchangeDirectory, ExchangeState
from decube.jobs.executor.transfers.recent import RecentArtifacts, RecentFiles
from decube.jobs.executor.transfers.transfer import FileTransfer
from decube.jobs.namespaces import namespace_of
from decube.jobs.scripts import SCRIPTS_VARIABLE
from decube.kit.errors import system_reason
from decube.kit.tasks import cancel_and_wait, run_in_network_thread

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable
    from pathlib import Path

    from decube.jobs.executor.isolation import AttemptGroups, Sandboxes
    from decube.jobs.executor.runtimes.interface import JobRuntime, RuntimeEvents
    from decube.jobs.executor.supervisor.protocol import AttemptResult, EndCause
    from decube.jobs.executor.transfers.transfer import FileServer
    from decube.jobs.protocol import Assignment

_COLLECTED_CAUSES: Final = frozenset({"exit", "timeout", "cancelled"})
"""After the other causes the run gets another attempt, or the server accepts nothing more."""
_log = structlog.get_logger("decube.executor")


@dataclass(frozen=True, slots=True, kw_only=True)
class TransferOptions:
    """The executor's data directory, the uid and gid of its jobs, and whether they run in pods.

    With `sandboxes`, the jobs of teams have other users. `groups` protects jobs with secrets.
    """

    directory: Path
    owner: tuple[int, int] | None
    is_in_pod: bool
    sandboxes: Sandboxes | None = None
    groups: AttemptGroups | None = None


@dataclass(slots=True)
class _ActiveTransfer:
    """A running transfer. The upload of a cancelled job ignores the repeated cancellation."""

    transfer: FileTransfer
    task: asyncio.Task[None]
    is_cancelled_job: bool = False
    stop_cause: EndCause | None = None


class TransferringRuntime:
    """A `JobRuntime` around another one, whose `RuntimeEvents` it also is."""

    _events: RuntimeEvents

    def __init__(self, runtime: JobRuntime, server: FileServer, options: TransferOptions) -> None:
        self.recent = RecentArtifacts()
        self._recent_files = RecentFiles()
        self._runtime = runtime
        self._server = server
        self._options = options
        self._active: dict[str, _ActiveTransfer] = {}
        self._secrets: dict[str, list[str]] = {}
        # The attempts that produce nothing, so that their end needs no look at the disk.
        self._plain: set[str] = set()

    async def open(self, events: RuntimeEvents) -> None:
        """Open the runtime, and upload what its ended jobs have left."""
        self._events = events
        await self._runtime.open(self)

    def renew(self, stop_at_s: float, kill_at_s: float) -> None:
        """Pass the deadlines of the lease on."""
        self._runtime.renew(stop_at_s, kill_at_s)

    def start(self, assignment: Assignment) -> None:
        """Start a job, once its inputs are here."""
        key, task = attempt_key(assignment.run, assignment.attempt), assignment.task
        if task.outputs or task.results:
            variables = assignment.environment
            self._secrets[key] = [variables.get(name, "") for name in assignment.secret_names]
        else:
            self._plain.add(key)
        if assignment.inputs or assignment.scripts or key in self._secrets:
            self._begin_transfer(key, partial(self._prepare_and_start, key, assignment))
        else:
            self._runtime.start(assignment)

    def stop(self, attempt: str, cause: EndCause, grace_s: float) -> None:
        """Stop a job, or abort its transfer."""
        if (active := self._active.get(attempt)) is None:
            self._runtime.stop(attempt, cause, grace_s)
        elif not (cause == "cancelled" and active.is_cancelled_job):
            active.stop_cause = active.stop_cause or cause
            active.transfer.aborted.set()

    def forget(self, attempt: str) -> None:
        """Let the runtime delete the directory of an attempt."""
        self._plain.discard(attempt)
        self._secrets.pop(attempt, None)
        self._runtime.forget(attempt)

    async def close(self) -> None:
        """Abort all transfers, and close the runtime."""
        for active in self._active.values():
            active.transfer.aborted.set()
        await cancel_and_wait(*(active.task for active in self._active.values()))
        await self._runtime.close()

    def started(self, progress: AttemptResult, log: str) -> None:
        """Pass the start of a job on."""
        self._events.started(progress, log)

    def logged(self, attempt: str, size: int) -> None:
        """Pass the growth of a log on."""
        self._events.logged(attempt, size)

    def ended(self, result: AttemptResult, log: str) -> None:
        """Pass the end of a job on, once the server has its outputs and files."""
        key = result["id"]
        if key in self._active:  # a new supervisor repeats the result
            return
        is_collected = key not in self._plain and result["cause"] in _COLLECTED_CAUSES
        state = self._exchange_of(key).read_state() if is_collected else None
        if state is None or state.problem is not None:
            self._events.ended(_with_problem(result, state.problem if state else ""), log)
        else:
            self._begin_transfer(key, partial(self._upload_and_end, result, log, state))
            self._active[key].is_cancelled_job = result["cause"] == "cancelled"

    def _begin_transfer(self, key: str, run: Callable[[FileTransfer], Awaitable[None]]) -> None:
        transfer = FileTransfer(self._server, key, self._exchange_of(key), self._recent_files)
        task = asyncio.ensure_future(run(transfer))
        task.add_done_callback(lambda _: transfer.close())
        self._active[key] = _ActiveTransfer(transfer, task)

    async def _prepare_and_start(
        self, key: str, assignment: Assignment, transfer: FileTransfer
    ) -> None:
        problem = await _run_transfer(partial(self._prepare_directory, key, assignment, transfer))
        cause = self._active.pop(key).stop_cause
        if cause is not None:
            cause = "not_started" if cause == "stopped" else cause
            self._events.ended(result_without_job(key, "", cause), os.devnull)
        elif problem:
            self._events.ended(result_without_job(key, problem), os.devnull)
        else:
            path = self._exchange_of(key).path
            visible = PurePath(POD_EXCHANGE_PATH) if self._options.is_in_pod else path
            variables = assignment.environment | _exchange_variables(assignment, visible)
            self._runtime.start(replace(assignment, environment=variables))

    def _prepare_directory(self, key: str, assignment: Assignment, transfer: FileTransfer) -> str:
        """Create and fill the exchange directory. Blocks. Returns why that failed, or ""."""
        task, options, exchange = assignment.task, self._options, self._exchange_of(key)
        try:
            RunDirectory(options.directory, key).create()
            if options.groups is not None:  # before its user owns anything there
                options.groups.protect(key, assignment)
            if options.sandboxes is not None and (namespace := namespace_of(assignment.job)):
                uid = options.sandboxes.of(namespace, assignment.namespace_uid)["uid"]
                exchange.set_owner(uid)
            exchange.create()
            if task.outputs or task.results:
                limit = assignment.result_bytes_max
                exchange.write_state(ExchangeState(task.outputs, task.results, limit))
            if problem := transfer.download(assignment.inputs):
                return problem
            if assignment.scripts and (problem := transfer.download_scripts(assignment.scripts)):
                return problem
            exchange.hand_over(to_any_user=options.is_in_pod)
        except OSError as error:
            return f"the executor cannot prepare the files of a job: {system_reason(error)}"
        return ""

    async def _upload_and_end(
        self, result: AttemptResult, log: str, state: ExchangeState, transfer: FileTransfer
    ) -> None:
        key = result["id"]
        secrets = self._secrets.get(key, ())
        problem = await _run_transfer(
            partial(transfer.upload, state, secrets, has_succeeded=_has_succeeded(result))
        )
        cause = self._active.pop(key).stop_cause
        if transfer.recorded is not None:
            self.recent.add(parse_attempt_key(key)[0], transfer.recorded)
        if problem and cause is not None and result["cause"] == "exit":
            result["cause"] = cause
        with contextlib.suppress(OSError):  # then a restarted executor uploads again
            self._exchange_of(key).write_state(replace(state, problem=problem))
        self._events.ended(_with_problem(result, problem), log)

    def _exchange_of(self, key: str) -> ExchangeDirectory:
        options = self._options
        return ExchangeDirectory(RunDirectory(options.directory, key).path, options.owner)


async def _run_transfer(transfer: Callable[[], str]) -> str:
    """Run a blocking transfer, and return its problem. Even a bug must end the attempt."""
    try:
        return await run_in_network_thread(transfer)
    except Exception:  # noqa: BLE001 - the root of a task
        _log.exception("a transfer of files failed")
        return "the transfer of its files failed: see the executor's log"


def _exchange_variables(assignment: Assignment, directory: PurePath) -> dict[str, str]:
    """Return the variables that lead a job to its inputs, and to what it declares."""
    task, inputs = assignment.task, assignment.inputs
    paths = {entry.variable: directory / INPUTS / entry.path for entry in inputs if entry.variable}
    for variable, name, is_used in (
        ("DECUBE_INPUTS", INPUTS, inputs),
        ("DECUBE_OUTPUTS", OUTPUTS, task.outputs),
        ("DECUBE_RESULTS", RESULTS, task.results),
        (SCRIPTS_VARIABLE, SCRIPTS, assignment.scripts),
    ):
        if is_used:
            paths[variable] = directory / name
    return {variable: str(path) for variable, path in paths.items()}


def _has_succeeded(result: AttemptResult) -> bool:
    return result["cause"] == "exit" and result["exit_code"] == 0


def _with_problem(result: AttemptResult, problem: str | None) -> AttemptResult:
    """Add a problem with outputs or files to a result. It turns a success into a failure."""
    if not problem:
        return result
    changed = result.copy()
    if _has_succeeded(result):
        changed["exit_code"], changed["reason"] = None, f"the command succeeded, but {problem}"
    else:
        changed["reason"] = "; ".join(filter(None, (result["reason"], problem)))
    return changed
