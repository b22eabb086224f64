"""Keeps the executor's session: opens it on demand, and renews it with every heartbeat.

Each heartbeat moves the deadline at which the runtime stops the jobs. That deadline comes before
the lease expires on the server; the margin covers slow machines and clock drift.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final, NamedTuple, Protocol

import structlog

from decube.kit.version import product_version
from decube.parts.jobs.protocol import AttemptId, Registration, Report, Session

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.parts.jobs.executor.client import ExecutorClient
    from decube.parts.jobs.executor.runtimes.interface import JobRuntime
    from decube.parts.jobs.protocol import Runtime as RuntimeName

_STOP_LEASE_FRACTION: Final = 0.7
_KILL_LEASE_FRACTION: Final = 0.85
_LONG_POLL_LEASE_FRACTION: Final = 0.2
"""A long poll waits at most this fraction of the lease, so that two in a row can fail."""
_LONG_POLL_S_MAX: Final = 10.0
_RENEWAL_LEASE_FRACTION: Final = 0.02
"""A busy executor sends many heartbeats; the runtime hears of one per this fraction of the
lease."""
_log = structlog.get_logger("decube.executor")


class ExecutorInfo(NamedTuple):
    """The instance id, labels, capacity and runtime with which an executor registers."""

    instance: str
    labels: dict[str, str]
    capacity: int
    runtime: RuntimeName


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
        self._session: Session | None = None
        self._is_abandoned = False
        self._opening = asyncio.Lock()
        self._renewed_s = 0.0

    @property
    def wait_s(self) -> float:
        """How long a long poll may wait on the server."""
        lease_s = 0 if self._session is None else self._session.lease_seconds
        return min(_LONG_POLL_S_MAX, lease_s * _LONG_POLL_LEASE_FRACTION)

    @property
    def takes_reports(self) -> bool:
        """Whether the server accepts status reports inside a long poll."""
        return self._session is not None and self._session.takes_reports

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
            version=product_version(),
            resumed=tuple(self.attempts.held()),
            results=tuple(self.attempts.results()),
            jobs=self.attempts.jobs(),
        )
        session, began_s = await self._client.register(registration)
        _log.info(
            "connected to the server", session=session.session, runs=len(self.attempts.held())
        )
        self._session = session
        self.renew(began_s)
        for attempt in session.stop:
            self.attempts.drop(attempt)
        return session

    def renew(self, began_s: float) -> None:
        """Postpone the deadline at which jobs are stopped, after a successful heartbeat."""
        if self._session is None:
            return
        lease_s = self._session.lease_seconds
        if began_s >= self._renewed_s + lease_s * _RENEWAL_LEASE_FRACTION:
            self._renewed_s = began_s
            self._runtime.renew(
                began_s + lease_s * _STOP_LEASE_FRACTION, began_s + lease_s * _KILL_LEASE_FRACTION
            )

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
