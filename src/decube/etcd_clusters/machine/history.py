"""The cluster's event history: the changes made by managers and administrators.

Each event is a key below `/decube/cluster/events/`, ordered by time. Without quorum, an event
appears only in its manager's log.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import msgspec
import structlog

from decube.etcd_clusters.etcd_api.shared_keys import PREFIX, SharedKeys
from decube.etcd_clusters.types import HistoryEvent
from decube.kit.clock import Clock, SystemClock
from decube.kit.errors import DecubeError

if TYPE_CHECKING:
    from collections.abc import Sequence


EVENTS_MAX: Final = 1000
_EVENTS: Final = PREFIX + b"events/"
_END: Final = PREFIX + b"events0"
_SYSTEM_CLOCK: Final = SystemClock()
_log = structlog.get_logger("decube.cluster")


class EventHistory:
    """Records and reads the cluster's event history on behalf of one machine."""

    def __init__(self, keys: SharedKeys, machine: str, clock: Clock = _SYSTEM_CLOCK) -> None:
        self._keys = keys
        self._machine = machine
        self._clock = clock

    def with_keys(self, keys: SharedKeys) -> EventHistory:
        """Return the same event history, accessed through another etcd member."""
        return EventHistory(keys, self._machine, self._clock)

    async def record(self, action: str, details: str = "") -> None:
        """Log an event, and store it if etcd accepts writes. The newest `EVENTS_MAX` stay."""
        _log.info(action, details=details)
        timestamp = self._clock.now().isoformat(timespec="microseconds").replace("+00:00", "Z")
        event = HistoryEvent(at=timestamp, machine=self._machine, action=action, details=details)
        try:
            key = _EVENTS + f"{timestamp}-{self._machine}".encode()
            await self._keys.put(key, msgspec.json.encode(event))
            stored = (await self._keys.get(_EVENTS, _END)).kvs
            if len(stored) > EVENTS_MAX:
                await self._keys.delete(_EVENTS, stored[-EVENTS_MAX].key)
        except DecubeError as error:
            _log.warning(
                "failed to store an event in the history", action=action, error=error.message
            )

    async def read(self) -> Sequence[HistoryEvent]:
        """Return the cluster's events, oldest first."""
        response = await self._keys.get(_EVENTS, _END)
        return [msgspec.json.decode(row.value, type=HistoryEvent) for row in response.kvs]
