"""Keeps the executor's session: opens it on demand, and renews it with every heartbeat.

Each heartbeat moves the deadlines at which the runtime stops the jobs. They lie in the *margin*
between the session's TTL and the end of its lease. With the default settings:

    0 s   the last heartbeat; while jobs run, the next one follows within 3 s
    30 s  the TTL. An outage of this length has ended by 33 s, whenever it began
    36 s  SIGTERM
    42 s  SIGKILL
    45 s  the lease ends, and the server may start the jobs elsewhere

A heartbeat counts from when it was sent. So long polls alone would leave the deadlines up to two
waits behind.
"""

from __future__ import annotations

import asyncio
import math
from typing import TYPE_CHECKING, Final, NamedTuple, Protocol

import structlog

from decube.jobs.protocol import SESSION_OVER, AttemptId, Registration, Report, Session
from decube.kit.boot_clock import seconds_since_boot
from decube.kit.errors import Conflict, DecubeError
from decube.kit.version import product_version

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Sequence

    from decube.jobs.executor.client import ExecutorClient
    from decube.jobs.executor.runtimes.interface import JobRuntime
    from decube.jobs.protocol import Artifacts
    from decube.jobs.protocol import Runtime as RuntimeName

_LONG_POLL_LEASE_FRACTION: Final = 0.2
"""A long poll waits at most this fraction of the lease, so that two in a row can fail."""
_LONG_POLL_S_MAX: Final = 10.0
_STEPS_PER_MARGIN: Final = 5
_RETRIES_PER_HEARTBEAT: Final = 6
_log = structlog.get_logger("decube.executor")


class ExecutorInfo(NamedTuple):
    """The instance id, labels, capacity, runtime and features with which an executor registers."""

    instance: str
    labels: dict[str, str]
    capacity: int
    runtime: RuntimeName
    features: tuple[str, ...] = ()


class LeaseTiming(NamedTuple):
    """The seconds from one heartbeat to the next, to SIGTERM, and to SIGKILL."""

    heartbeat_s: float
    stop_s: float
    kill_s: float

    @classmethod
    def of(cls, session: Session) -> LeaseTiming:
        """Divide a session's margin. Its last step covers slow machines and clock drift."""
        ttl_s = session.ttl_seconds
        step_s = (session.lease_seconds - ttl_s) / _STEPS_PER_MARGIN
        return cls(step_s, ttl_s + 2 * step_s, session.lease_seconds - step_s)

    @property
    def retry_s(self) -> float:
        """The pause after a failed heartbeat."""
        return self.heartbeat_s / _RETRIES_PER_HEARTBEAT


class AttemptSource(Protocol):
    """Lists the runs that an executor holds, which it tells the server when it registers."""

    def held(self) -> Sequence[AttemptId]:
        """Return the attempts of runs that this executor still holds, to resume on reconnect."""
        ...

    def results(self) -> Sequence[Report]:
        """Return the latest results of runs that a server has accepted from this executor."""
        ...

    def jobs(self) -> dict[str, str]:
        """Return the job name of each run here whose result no server has accepted yet."""
        ...

    def drop(self, attempt: AttemptId) -> None:
        """Stop an attempt of a run that the server no longer assigns to this executor."""
        ...


class SessionKeeper:
    """Opens the executor's session with the server, and renews it with each heartbeat."""

    attempts: AttemptSource

    def __init__(self, client: ExecutorClient, runtime: JobRuntime, info: ExecutorInfo) -> None:
        self._client = client
        self._runtime = runtime
        self._info = info
        self.artifacts: Callable[[], dict[str, Artifacts]] = dict
        self._session: Session | None = None
        self._is_abandoned = False
        self._opening = asyncio.Lock()
        self._renewed_s = -math.inf
        self._timing = LeaseTiming(1.0, 0.0, 0.0)  # until the first session

    @property
    def wait_s(self) -> float:
        """How long a long poll may wait on the server."""
        lease_s = 0 if self._session is None else self._session.lease_seconds
        return min(_LONG_POLL_S_MAX, lease_s * _LONG_POLL_LEASE_FRACTION)

    async def id(self) -> str:
        """Return the id of the session, which is opened if necessary. Raises `DecubeError`."""
        async with self._opening:
            if self._session is None or self._is_abandoned:
                self._session = await self._open_session()
            return self._session.session

    def is_current(self, session: str) -> bool:
        """Return whether a session id is that of the executor's current session.

        A new session resumes only the attempts that were known when it was requested.
        """
        return self._session is not None and self._session.session == session

    async def _open_session(self) -> Session:
        # An attempt that is lost during this request needs another session.
        info, self._session, self._is_abandoned = self._info, None, False
        registration = Registration(
            instance=info.instance,
            labels=info.labels,
            capacity=info.capacity,
            runtime=info.runtime,
            features=info.features,
            version=product_version(),
            resumed=tuple(self.attempts.held()),
            results=tuple(self.attempts.results()),
            jobs=self.attempts.jobs(),
            artifacts=self.artifacts(),
        )
        session, began_s = await self._client.register(registration)
        _log.info(
            "connected to the server", session=session.session, runs=len(self.attempts.held())
        )
        self._session, self._timing, self._renewed_s = session, LeaseTiming.of(session), -math.inf
        self.renew(began_s)
        for attempt in session.stop:
            self.attempts.drop(attempt)
        return session

    def renew(self, began_s: float) -> None:
        """Postpone the deadline at which jobs are stopped, after a successful heartbeat."""
        timing = self._timing
        # A busy executor sends many heartbeats, and the runtime need not hear of each.
        if self._session is not None and began_s >= self._renewed_s + timing.retry_s:
            self._renewed_s = began_s
            self._runtime.renew(began_s + timing.stop_s, began_s + timing.kill_s)

    async def send_heartbeats(self, running: Collection[str]) -> None:
        """Renew the session while there are jobs and no other request does so, until cancelled."""
        while True:
            pause_s = self._renewed_s + self._timing.heartbeat_s - seconds_since_boot()
            if not running:
                pause_s = self._timing.heartbeat_s  # the report of a job's start is a heartbeat
            elif pause_s <= 0:
                await self._send_heartbeat()
                pause_s = self._timing.retry_s
            await asyncio.sleep(pause_s)

    async def _send_heartbeat(self) -> None:
        session = ""
        try:
            session = await self.id()
            began_s = await self._client.heartbeat(session)
        except DecubeError as error:
            _log.debug("a heartbeat failed", error=error.message)
            if is_session_over(error):
                self.discard(session)
        else:
            if self.is_current(session):
                self.renew(began_s)

    def discard(self, session: str) -> None:
        """Discard a session that the server has declared expired."""
        if self._session is not None and self._session.session == session:
            self._session = None

    def abandon(self) -> None:
        """Make the executor register again, so that the server notices a run lost here."""
        self._is_abandoned = True

    async def end(self) -> None:
        """End the session, if there is one. Raises `DecubeError`."""
        session, self._session = self._session, None
        if session is not None:
            await self._client.end(session.session)


def is_session_over(error: DecubeError) -> bool:
    """Return whether the server rejected a request because the session has expired."""
    return isinstance(error, Conflict) and error.details.get("reason") == SESSION_OVER
