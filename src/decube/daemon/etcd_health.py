"""Whether an external etcd is full, for the health of a server that runs the orchestrator on it."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Final

from decube.kit.errors import DecubeError

if TYPE_CHECKING:
    from decube.kit.clock import Clock
    from decube.store.protocol import Store

_INTERVAL_S: Final = 1.0


class EtcdHealth:
    """The last known alarm. `run` polls it, because a health check must not wait."""

    def __init__(self, store: Store, clock: Clock) -> None:
        self._store = store
        self._clock = clock
        self._is_full = False

    def stopped(self) -> str:
        """Return "": a restart of this server does not help an etcd that is down."""
        return ""

    def alarm(self) -> str:
        """Return the name of the raised alarm, or ""."""
        return "NOSPACE" if self._is_full else ""

    async def run(self) -> None:
        """Poll until cancelled."""
        while True:
            with suppress(DecubeError):
                self._is_full = (await self._store.status()).is_full
            await self._clock.sleep(_INTERVAL_S)
