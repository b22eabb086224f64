"""Deletes the records of deliveries that can no longer be repeated, on the leader.

A Standard Webhook expires within minutes, so its record only has to outlast the sender's retries.
GitHub's signature has no time: its record stays until the secret is no longer valid.
"""

from __future__ import annotations

from contextlib import suppress
from datetime import datetime, timedelta
from typing import TYPE_CHECKING, Final

from decube.jobs.triggers.rows import DELIVERIES
from decube.kit.errors import Corrupt, Invalid, NotFound
from decube.model.recovery import key_suffix
from decube.model.timestamps import rfc3339
from decube.store.pages import read_all
from decube.store.table import RowDamaged, TableWrite, commit

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.jobs.triggers.types import Trigger
    from decube.kit.clock import Clock
    from decube.objects.objects import Objects
    from decube.store.protocol import Store

RETENTION_MIN: Final = timedelta(days=30)
_INTERVAL_S: Final = 3600.0
_CLOCK_SKEW_MAX: Final = timedelta(hours=1)
_DELETIONS_MAX: Final = 100
"""Per transaction; etcd allows 128 operations."""


class DeliveryRetention:
    """The garbage collector of delivery records."""

    def __init__(
        self, store: Store, triggers: Objects[Trigger], is_leader: Callable[[], bool], clock: Clock
    ) -> None:
        self._store = store
        self._triggers = triggers
        self._is_leader = is_leader
        self._clock = clock

    async def run(self) -> None:
        """Collect periodically while this server is the leader, until cancelled."""
        while True:
            await self._clock.sleep(_INTERVAL_S)
            if self._is_leader():
                await self.collect(self._clock.now())

    async def collect(self, now: datetime) -> None:
        """Delete all expired records."""
        cutoffs: dict[str, str] = {}
        deletions: list[TableWrite] = []
        async for row in read_all(self._store, DELIVERIES.keys()):
            name = key_suffix(row.key, DELIVERIES.prefix).rpartition("/")[0]
            if name not in cutoffs:
                cutoffs[name] = await self._cutoff(name, now)
            with suppress(RowDamaged):
                if "" < DELIVERIES.decode(row).value.received_at < cutoffs[name]:
                    deletions.append(DELIVERIES.row_at(row.key).discarding())
            if len(deletions) == _DELETIONS_MAX:
                await commit(self._store, *deletions)
                deletions.clear()
        if deletions:
            await commit(self._store, *deletions)

    async def _cutoff(self, name: str, now: datetime) -> str:
        """Return the time before which a trigger's records have expired; "" keeps all."""
        cutoff = rfc3339(now - RETENTION_MIN)
        try:
            spec = (await self._triggers.get("", name)).spec
        except NotFound, Invalid:
            return cutoff
        except Corrupt:
            return ""
        if spec.scheme != "github":
            return cutoff
        if rfc3339(now) < spec.previous_secret_expires_at or not spec.secret_created_at:
            return ""
        # The server that received a delivery can be behind the one that created the secret.
        created_at = datetime.fromisoformat(spec.secret_created_at)
        return min(cutoff, rfc3339(created_at - _CLOCK_SKEW_MAX))
