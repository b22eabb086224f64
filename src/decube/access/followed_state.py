"""Follows the state of access control in a server's own copy of the store."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING, Final

import structlog

from decube.access.state import KEY, AccessState, read_state
from decube.kit.backoff import Backoff, BackoffPolicy
from decube.kit.clock import SystemClock
from decube.kit.errors import Closed, Compacted, DecubeError
from decube.store.types import KeyRange, Revision, WatchRequest

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.store.protocol import Store

_RECHECK_S: Final = 10.0
_OFF_AFTER_S: Final = 1.0
_CLOCK: Final = SystemClock()
_RETRIES: Final = BackoffPolicy(max_s=_RECHECK_S)
_log = structlog.get_logger("decube.access")


class FollowedState:
    """Passes each change of the state to `apply` within milliseconds, while `run` runs."""

    def __init__(self, own: Store, apply: Callable[[AccessState], None]) -> None:
        self._own = own
        self._apply = apply
        self._is_on = False
        self._seen = Revision(0)
        self._resumed = asyncio.Event()
        self._resumed.set()

    @property
    def is_paused(self) -> bool:
        """Whether changes are ignored."""
        return not self._resumed.is_set()

    def pause(self) -> None:
        """Ignore changes, while a snapshot replaces the data."""
        self._resumed.clear()

    def resume(self) -> None:
        """Continue after `pause`."""
        self._resumed.set()

    async def read(self) -> None:
        """Apply the stored state. Raises what the store and `apply` raise."""
        state, revision = await read_state(self._own)
        self.use(state, revision)

    def use(self, state: AccessState, revision: Revision) -> None:
        """Apply a state that was read or written at a revision."""
        self._seen, self._is_on = revision, state.is_on
        self._apply(state)

    async def run(self) -> None:
        """Follow the store until cancelled or until it is closed."""
        backoff = Backoff(_RETRIES)
        while True:
            try:
                state, revision = await self._next()
            except Closed:
                return
            except DecubeError as error:
                _log.debug("the state of access control is unknown", error=error.message)
                await backoff.pause()
            else:
                backoff.reset()
                # A member of etcd can answer with a state from before this server's own change.
                is_old, self._seen = revision < self._seen, revision
                if not is_old:
                    self._try_to_use(state, revision)

    async def _next(self) -> tuple[AccessState, Revision]:
        """Return the state after its next change, or after some time."""
        request = WatchRequest(range=KeyRange(KEY), start_revision=Revision(self._seen + 1))
        with suppress(TimeoutError, Compacted):
            async with asyncio.timeout(_RECHECK_S), self._own.watch(request) as batches:
                await anext(batches)
        await self._resumed.wait()
        state, revision = await read_state(self._own)
        if self._is_on and not state.is_on:
            # Another server may be restoring a snapshot, and puts the state back.
            await _CLOCK.sleep(_OFF_AFTER_S)
            state, revision = await read_state(self._own)
        return state, revision

    def _try_to_use(self, state: AccessState, revision: Revision) -> None:
        """Apply a state. With wrong settings of this server, that is tried again."""
        try:
            self.use(state, revision)
        except DecubeError as error:
            _log.error("access control cannot start: requests are refused", error=error.message)
