"""Adapts Octavius' executors to the dispatcher's protocol.

They have neither sessions nor attempts, so this module keeps both for them:

* Any RPC opens a session, or renews the executor's session in the store.
* From the second attempt on, the job id includes the attempt: `ID-2`. This also keeps the names of
  their Kubernetes Jobs apart.
* A run counts as started when it is handed out, because the first report can take minutes.
* An executor forgets its jobs when it restarts and never reports on them, so the server times them
  out.
"""

from __future__ import annotations

import asyncio
from datetime import datetime, timedelta
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from decube.jobs.protocol import SESSION_OVER, AttemptId, Registration, Report, Reports, WorkRequest
from decube.jobs.runs.dispatch.sessions import CAPACITY_MAX, EXECUTORS
from decube.jobs.runs.ids import validate_run_id
from decube.jobs.runs.storage import RUNS
from decube.kit.errors import Conflict, Invalid
from decube.model.timestamps import rfc3339_micro
from decube.objects.codec import Codec

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterator

    from decube.access.users import ExecutorLabels
    from decube.jobs.protocol import Assignment
    from decube.jobs.runs.dispatch.dispatcher import Dispatcher
    from decube.kit.clock import Clock
    from decube.model.names import Name
    from decube.objects.codec import UnreadableRows


_INSTANCE: Final = "octavius"
_REGISTRATION: Final = Registration(
    instance=_INSTANCE, capacity=CAPACITY_MAX, runtime="kubernetes", version="octavius"
)
_REJECTED_RUNS_PER_POLL_MAX: Final = 20
_NO_IMAGE: Final = "Octavius' executors run only images, without a command of the job"


class OctaviusExecutors:
    """Calls the dispatcher on behalf of Octavius' executors, and manages their sessions."""

    def __init__(self, dispatcher: Dispatcher, unreadable: UnreadableRows, clock: Clock) -> None:
        self._dispatcher = dispatcher
        self._codec = Codec(RUNS, unreadable)
        self._clock = clock
        self._opening = asyncio.Lock()
        self._sessions: dict[str, str] = {}

    async def renew(self, name: Name) -> None:
        """Record an executor's heartbeat, and time out its overdue runs."""

        async def heartbeat(session: str) -> None:
            await self._dispatcher.sessions.renew(name, session)
            if overdue := tuple(self._report_timed_out_runs(session)):
                await self._dispatcher.report(name, Reports(session, overdue))

        await self._call_in_session(name, heartbeat)

    async def next_run(self, name: Name, granted: ExecutorLabels = ()) -> Assignment | None:
        """Assign a run and mark it as started; None if there is none for this executor."""

        async def poll(session: str) -> Assignment | None:
            for _ in range(_REJECTED_RUNS_PER_POLL_MAX):
                request = WorkRequest(session=session, free=1, wait_seconds=0)
                work = await self._dispatcher.work(name, request, granted=granted)
                if not work.assignments:
                    break
                run = work.assignments[0]
                is_supported = bool(run.task.image_name) and not run.task.command
                if (
                    await self._report_run_started(name, session, run, is_supported=is_supported)
                    and is_supported
                ):
                    return run
            return None

        return await self._call_in_session(name, poll)

    async def _report_run_started(
        self, name: Name, session: str, run: Assignment, *, is_supported: bool
    ) -> bool:
        """Report a run as started or as unsupported, and return whether that was accepted."""
        report = Report(
            run=run.run,
            attempt=run.attempt,
            state="RUNNING" if is_supported else "FAILED",
            started_at=rfc3339_micro(self._clock.now()) if is_supported else "",
            reason="" if is_supported else _NO_IMAGE,
        )
        verdicts = await self._dispatcher.report(name, Reports(session, (report,)))
        return verdicts.verdicts[0] == "accepted"

    async def report(self, name: Name, report: Report) -> bool:
        """Apply an executor's status report on a run; False if the attempt was superseded."""

        async def send_report(session: str) -> bool:
            response = await self._dispatcher.report(name, Reports(session, (report,)))
            return response.verdicts[0] == "accepted"

        return await self._call_in_session(name, send_report)

    def _report_timed_out_runs(self, session: str) -> Iterator[Report]:
        now = self._clock.now()
        for entry in self._dispatcher.runs.select("session", session):
            run = self._codec.decode(entry.row)
            limit_s = run.spec.task.timeout_seconds
            if not limit_s or not run.status.started_at:
                continue
            if now - datetime.fromisoformat(run.status.started_at) > timedelta(seconds=limit_s):
                yield Report(
                    run=run.metadata.name,
                    attempt=run.status.attempt,
                    state="TIMED_OUT",
                    reason="its executor reported no end in time",
                )

    async def _call_in_session[T](self, name: Name, action: Callable[[str], Awaitable[T]]) -> T:
        """Call a function with an executor's session id; retry in a new session if it expired."""
        session = await self._get_or_open_session(name, expired="")
        try:
            return await action(session)
        except Conflict as error:
            if error.details.get("reason") != SESSION_OVER:
                raise
        return await action(await self._get_or_open_session(name, expired=session))

    async def _get_or_open_session(self, name: Name, *, expired: str) -> str:
        """Return an executor's session id, opening a new session if it has none or it expired."""
        cache = self._dispatcher.sessions.cache
        async with self._opening:
            session = self._sessions.get(name, "")
            if session in ("", expired):
                # After a restart, or if the executor also uses another server.
                await cache.wait_until_loaded()
                entry = cache.get(EXECUTORS.checked_key("", name))
                if entry is not None and entry.view.spec.instance == _INSTANCE:
                    session = entry.view.status.session
            if session in ("", expired):
                registration = replace(_REGISTRATION, resumed=await self._attempts_to_resume(name))
                opened = await self._dispatcher.register(name, registration, stops_jobs=False)
                session = opened.session
            self._sessions[name] = session
            return session

    async def _attempts_to_resume(self, name: Name) -> tuple[AttemptId, ...]:
        """Return the runs that an executor should continue after the store was rolled back.

        An attempt in doubt may have ended, so it is resumed only if it has a timeout and no
        retries.
        """
        await self._dispatcher.runs.wait_until_loaded()
        runs = [
            self._codec.decode_or_report(entry.row)
            for entry in self._dispatcher.runs.entries()
            if entry.view.status.is_restored and entry.view.status.executor == name
        ]
        return tuple(
            AttemptId(run.metadata.name, run.status.attempt)
            for run in filter(None, runs)
            if not run.status.is_in_doubt
            or (run.spec.task.timeout_seconds and not run.spec.task.retries.max)
        )


def job_id_of(run: Assignment) -> str:
    """Return the Octavius job id of an attempt: `RUN`, or `RUN-ATTEMPT` for a retry."""
    return run.run if run.attempt == 1 else f"{run.run}-{run.attempt}"


def parse_job_id(job_id: str) -> AttemptId:
    """Parse a job id that `job_id_of` produced. Raises `Invalid`."""
    run, dash, number = job_id.partition("-")
    if dash and not (number.isascii() and number.isdigit() and len(number) < 10):  # noqa: PLR2004
        raise Invalid("jobID is not the id of a run", field="jobID")
    return AttemptId(validate_run_id(run), int(number) if dash else 1)
