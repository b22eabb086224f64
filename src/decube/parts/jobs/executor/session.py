"""The executor's session: it is opened when something needs it, and renewed by each request.

Jobs are stopped before the lease ends for the server. The rest of the time is for slow machines and
clocks that differ.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final, NamedTuple, Protocol

import structlog

from decube.kit.version import product_version
from decube.parts.jobs.protocol import Registration

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.parts.jobs.executor.client import Server
    from decube.parts.jobs.executor.runtimes.interface import Runtime
    from decube.parts.jobs.protocol import AttemptId, Report, Session
    from decube.parts.jobs.protocol import Runtime as RuntimeName

_STOP_SHARE: Final = 0.7
_KILL_SHARE: Final = 0.85
_WAIT_SHARE: Final = 0.2
"""A request for work may wait for this share of the lease, so that two can fail."""
_WAIT_S_MAX: Final = 10.0
_RENEWAL_SHARE: Final = 0.02
"""Busy executors make many requests, of which the runtime needs only some."""
_log = structlog.get_logger("decube.executor")


class Identity(NamedTuple):
    """How an executor introduces itself."""

    instance: str
    labels: dict[str, str]
    capacity: int
    runtime: RuntimeName


class Holder(Protocol):
    """Knows the attempts of this executor."""

    def held(self) -> Sequence[AttemptId]:
        """Return the attempts that a new session continues."""
        ...

    def results(self) -> Sequence[Report]:
        """Return the latest results that a server has accepted."""
        ...

    def jobs(self) -> dict[str, str]:
        """Return the jobs of the held runs without such a result."""
        ...

    def drop(self, attempt: AttemptId) -> None:
        """End an attempt that belongs to others."""
        ...


class Sessions:
    """Holds the session. `holder` is set before the first use."""

    holder: Holder

    def __init__(self, server: Server, runtime: Runtime, identity: Identity) -> None:
        self._server = server
        self._runtime = runtime
        self._identity = identity
        self._session: Session | None = None
        self._is_abandoned = False
        self._opening = asyncio.Lock()
        self._renewed_s = 0.0

    @property
    def wait_s(self) -> float:
        """The time that a request for work may wait."""
        lease_s = 0 if self._session is None else self._session.lease_seconds
        return min(_WAIT_S_MAX, lease_s * _WAIT_SHARE)

    @property
    def takes_reports(self) -> bool:
        """Whether requests for work may have reports."""
        return self._session is not None and self._session.takes_reports

    async def id(self) -> str:
        """Return the id of the session, which is opened if necessary. Raises `DecubeError`."""
        async with self._opening:
            if self._session is None or self._is_abandoned:
                self._session = await self._open()
            return self._session.session

    def is_current(self, session: str) -> bool:
        """Return whether an answer in this session still counts.

        A new session continues only what was known when it was requested.
        """
        return self._session is not None and self._session.session == session

    async def _open(self) -> Session:
        # An attempt that is lost during this request needs another session.
        own, self._session, self._is_abandoned = self._identity, None, False
        registration = Registration(
            instance=own.instance,
            labels=own.labels,
            capacity=own.capacity,
            runtime=own.runtime,
            version=product_version(),
            resumed=tuple(self.holder.held()),
            results=tuple(self.holder.results()),
            jobs=self.holder.jobs(),
        )
        session, began_s = await self._server.register(registration)
        _log.info("connected to the server", session=session.session, runs=len(self.holder.held()))
        self._session = session
        self.renew(began_s)
        for attempt in session.stop:
            self.holder.drop(attempt)
        return session

    def renew(self, began_s: float) -> None:
        """Count the lease from the beginning of a successful request."""
        if self._session is None:
            return
        lease_s = self._session.lease_seconds
        if began_s >= self._renewed_s + lease_s * _RENEWAL_SHARE:
            self._renewed_s = began_s
            self._runtime.renew(began_s + lease_s * _STOP_SHARE, began_s + lease_s * _KILL_SHARE)

    def over(self, session: str) -> None:
        """Forget a session that has ended."""
        if self._session is not None and self._session.session == session:
            self._session = None

    def abandon(self) -> None:
        """Open a new session next, so that the server knows what was lost here."""
        self._is_abandoned = True

    async def end(self) -> None:
        """End the session, if there is one. Raises `DecubeError`."""
        session, self._session = self._session, None
        if session is not None:
            await self._server.end(session.session)
