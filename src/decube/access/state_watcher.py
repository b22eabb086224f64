"""Follows the stored on/off state of access control.

Only a new write turns access control off. If the row disappears or an older one returns, the store
was emptied or restored, and the watcher writes its state again.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING, Final

import structlog

from decube.access.state import read_latest_row, read_state, write_state
from decube.kit.backoff import Backoff, BackoffPolicy
from decube.kit.clock import SystemClock
from decube.kit.errors import Closed, Compacted, DecubeError
from decube.model.access_state import KEY, AccessState
from decube.store.types import (
    KeyRange,
    Revision,
    WatchRequest,
)

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.store.protocol import Store

_RECHECK_S: Final = 10.0
_OFF_AFTER_S: Final = 1.0
_WATCH_RETRIES: Final = BackoffPolicy(max_s=_RECHECK_S)
_CLOCK: Final = SystemClock()
_log = structlog.get_logger("decube.access")


class AccessStateWatcher:
    """Watches the stored `AccessState`, and passes each change to `apply`."""

    def __init__(
        self, own: Store, apply: Callable[[AccessState], None], is_standby: Callable[[], bool]
    ) -> None:
        self._own = own
        self._apply = apply
        self._is_standby = is_standby
        self._state = AccessState()
        self._seen = Revision(0)
        self._resumed = asyncio.Event()
        self._resumed.set()
        self.is_paused = False
        """Whether changes of the stored on/off state are ignored, during a restore."""

    def pause(self) -> None:
        """Ignore changes of the on/off state, while a snapshot replaces the data."""
        self.is_paused = True
        self._resumed.clear()

    def resume(self) -> None:
        """Follow changes of the on/off state again, after `pause`."""
        self.is_paused = False
        self._resumed.set()

    async def read(self) -> None:
        """Read and apply the stored state. Store errors and errors of `apply` propagate."""
        state, revision = await read_state(self._own)
        self.use(state, revision)

    def use(self, state: AccessState, revision: Revision) -> None:
        """Apply an on/off state of access control that was read or written at a revision."""
        self._seen, self._state = revision, state
        self._apply(state)

    async def run(self) -> None:
        """Watch the store until cancelled or until it is closed."""
        backoff = Backoff(_WATCH_RETRIES)
        while True:
            try:
                state, revision = await self._wait_for_next_state()
            except Closed:
                return
            except DecubeError as error:
                _log.debug("the state of access control is unknown", error=error.message)
                await backoff.pause()
            else:
                backoff.reset()
                # A standby's copy can have a state from before this server's own change.
                is_stale, self._seen = revision < self._seen, revision
                if not is_stale:
                    self._try_apply_state(state, revision)

    async def _wait_for_next_state(self) -> tuple[AccessState, Revision]:
        """Return the on/off state after its next change, or after the recheck interval."""
        request = WatchRequest(range=KeyRange(KEY), start_revision=Revision(self._seen + 1))
        with suppress(TimeoutError, Compacted):
            async with asyncio.timeout(_RECHECK_S), self._own.watch(request) as batches:
                await anext(batches)
        await self._resumed.wait()
        state, revision = await read_state(self._own)
        if is_turned_off := self._state.is_on and not state.is_on:
            # Another server may be restoring a snapshot, and puts the state back.
            await _CLOCK.sleep(_OFF_AFTER_S)
            await self._resumed.wait()
            state, revision = await read_state(self._own)
        is_older = revision < self._seen or self._is_older_generation(state)
        if (is_turned_off or is_older) and not self._is_standby():
            return await self._confirm_state()
        return state, revision

    async def _confirm_state(self) -> tuple[AccessState, Revision]:
        """Read the state linearizably, and turn access control on again if the store lost that."""
        while True:
            seen = self._seen
            state, mod_revision, revision = await read_latest_row(self._own)
            if self._seen == seen:  # otherwise this server has changed it meanwhile
                break
        # An older "on" is replaced too, or the "off" of a later backup would count as newer.
        is_lost = self._is_older_generation(state) or not (
            state.is_on or self._is_newer(state, mod_revision)
        )
        if self._state.is_on and is_lost:
            if not state.is_on:
                _log.error(
                    "the store has lost the state of access control, which stays on",
                    hint="if the tokens are lost too, `decube access recover` creates one",
                )
            state, revision = await write_state(self._own, self._state)
        self._seen = revision
        return state, revision

    def _is_older_generation(self, state: AccessState) -> bool:
        return 0 < state.generation < self._state.generation

    def _is_newer(self, state: AccessState, mod_revision: int) -> bool:
        """Return whether a stored state was written after the one in use."""
        known = self._state
        if state.generation and known.generation:
            return state.uid == known.uid and state.generation > known.generation
        return mod_revision >= self._seen and state.since >= known.since

    def _try_apply_state(self, state: AccessState, revision: Revision) -> None:
        """Apply an on/off state. If this server's settings are invalid, retry at the recheck."""
        try:
            self.use(state, revision)
        except DecubeError as error:
            _log.error("access control cannot start: requests are rejected", error=error.message)
