"""A store wrapper that blocks its users while rolled-back data is being repaired."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final

from decube.kit.errors import Unavailable
from decube.kit.tasks import cancel_and_wait, wait_at_most
from decube.store.types import RangeRequest, RangeResult, Txn, TxnResult, has_put
from decube.store.wrappers import DelegatingStore, Pending

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from decube.daemon.recovery.etcd_timeline import EtcdTimeline
    from decube.store.protocol import Store

_WAIT_S_MAX: Final = 30.0


class GatedStore(DelegatingStore):
    """A store wrapper for jobs and the Kubernetes API, whose calls wait while it is paused.

    An etcd is restored without this server. That breaks its connections, so `timeline` is checked
    after each new one. Behind a proxy only the watches end, so it is also checked when a cache
    loads, which it does with serializable reads.
    """

    def __init__(self, store: Store) -> None:
        super().__init__(store)
        self.timeline: EtcdTimeline | None = None
        self._open = asyncio.Event()
        self._open.set()
        self._idle = asyncio.Event()
        self._writes = 0
        self._work: asyncio.Future[None] | None = None

    async def pause(self) -> None:
        """Block new calls, and wait until the transactions in flight and the work have ended."""
        self._open.clear()
        if self._work is not None:
            self._work.cancel()
            await asyncio.wait((self._work,), timeout=_WAIT_S_MAX)
        self._idle.clear()
        if self._writes:
            await wait_at_most(self._idle.wait(), _WAIT_S_MAX)

    def resume(self) -> None:
        """Unblock the calls that `pause` blocked."""
        self._open.set()

    async def run_between_pauses(self, work: Callable[[], Awaitable[None]]) -> None:
        """Run work that each pause cancels, and that starts anew with the data after it."""
        while True:
            await self._open.wait()
            if not self._open.is_set():
                continue  # paused again before this task woke
            self._work = running = asyncio.ensure_future(work())
            try:
                await asyncio.wait((running,))
            finally:
                self._work = None
                await cancel_and_wait(running)
            if not running.cancelled():
                return running.result()

    def _call[Result](
        self, operation: str, call: Callable[[Store], Pending[Result]]
    ) -> Pending[Result]:
        is_open = self._open.is_set() or operation == "status"
        return call(self._store) if is_open else self._call_when_resumed(call)

    async def _call_when_resumed[Result](self, call: Callable[[Store], Pending[Result]]) -> Result:
        await self._wait_until_resumed()
        return await call(self._store)

    async def _wait_until_resumed(self) -> None:
        try:
            async with asyncio.timeout(_WAIT_S_MAX):
                await self._open.wait()
        except TimeoutError:
            raise Unavailable("the store is being restored: try again in a moment") from None

    async def range(self, request: RangeRequest) -> RangeResult:
        """Read a key range from the store, first waiting while the store is paused."""
        if not self._open.is_set():
            await self._wait_until_resumed()
        if self.timeline is None:
            return await self._store.range(request)
        if request.serializable and request.range.end and not request.revision:
            await self.timeline.check()
        return await self.timeline.read_recovered(self._store, request)

    async def txn(self, request: Txn) -> TxnResult:
        """Run a transaction on the store, first waiting while the store is paused."""
        if self.timeline is not None:
            record = not self.timeline.is_recorded and has_put(request)
            if record or self.timeline.has_unchecked_connection:
                await self.timeline.check(record=record)
        if not self._open.is_set():
            await self._wait_until_resumed()
        self._writes += 1
        try:
            result = await self._store.txn(request)
        finally:
            self._writes -= 1
            if not self._writes:
                self._idle.set()
        if self.timeline is not None and result.revision > self.timeline.detector.seen_revision:
            self.timeline.detector.seen_revision = result.revision
        return result
