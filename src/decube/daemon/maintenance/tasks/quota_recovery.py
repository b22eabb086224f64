"""Gets an embedded store out of the alarm NOSPACE.

It disarms the alarm when there is room: after a compaction, or a restart with a higher quota. If
only the history fills the store, it compacts that first. It never deletes a key, and never drops
history in vain: while the live keys alone are too large, it waits for deletions.

A standby does nothing, because it gets compactions and alarms from the log of its primary.
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Final, NoReturn

import structlog

from decube.kit.clock import Clock, SystemClock
from decube.kit.errors import Compacted, DecubeError, NotLeader
from decube.store.quota import (
    FENCED,
    MIGRATION_FENCE,
    REVISIONS_KEPT,
    has_room,
    is_history_affordable,
)
from decube.store.types import Revision

if TYPE_CHECKING:
    from decube.store.protocol import MaintainedStore

CHECK_INTERVAL_S: Final = 1.0
_NO_MEMBER: Final = 0
"""No store has this id, so an operator has raised such an alarm, to stop writes."""
_SYSTEM_CLOCK: Final = SystemClock()
_log = structlog.get_logger("decube.store")


class QuotaRecovery:
    """Frees space and disarms. Without `may_compact`, the operator wants all history."""

    def __init__(
        self,
        store: MaintainedStore,
        quota_bytes: int,
        *,
        may_compact: bool,
        clock: Clock = _SYSTEM_CLOCK,
    ) -> None:
        self._store = store
        self._quota_bytes = quota_bytes
        self._may_compact = may_compact
        self._clock = clock
        self._is_fenced = False

    async def run(self) -> NoReturn:
        """Recover whenever the store is full, until cancelled."""
        while True:
            try:
                await self.recover()
            except NotLeader:
                pass
            except DecubeError as error:  # health reports the alarm, and a store that has stopped
                _log.debug("the alarm cannot be disarmed yet", error=error.message)
            await self._clock.sleep(CHECK_INTERVAL_S)

    async def recover(self) -> None:
        """Disarm the alarms of the quota, if there is room or a compaction makes it."""
        alarms = await self._store.alarms()
        was_fenced, self._is_fenced = self._is_fenced, MIGRATION_FENCE in alarms
        # A fenced store accepts no writes anyway, and its migration may still read the history.
        if self._is_fenced:
            if not was_fenced:
                _log.info(FENCED)
            return
        # After a promotion, the alarm has the id of the former primary.
        alarms = tuple(alarm for alarm in alarms if alarm.member_id != _NO_MEMBER)
        if alarms and await self._make_room():
            for alarm in alarms:
                await self._store.disarm(alarm)

    async def _make_room(self) -> bool:
        """Return whether the store has room, after a compaction if that helps."""
        status, quota_bytes = await self._store.status(), self._quota_bytes
        if has_room(status.db_size_bytes, quota_bytes):
            return True
        if not self._may_compact or not has_room(status.db_size_in_use_bytes, quota_bytes):
            return False
        for kept in (REVISIONS_KEPT, 0):
            if (oldest := status.revision - kept) > 1:
                with suppress(Compacted):
                    await self._store.compact(Revision(oldest), physical=True)
                    _log.warning("history compacted, because the store is full", revision=oldest)
            size_bytes = (await self._store.status()).db_size_bytes
            if is_history_affordable(size_bytes, quota_bytes):
                break
        return has_room(size_bytes, quota_bytes)
