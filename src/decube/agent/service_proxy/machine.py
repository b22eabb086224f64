"""What the Service proxy knows about its machine: reserved addresses, and ports in use."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

from decube.model.reserved_addresses import ReservedAddressSet

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Mapping

    from decube.kit.net.listening_sockets import ListeningSocket


class MachineAddresses:
    """The agent updates it, and the proxy follows it."""

    def __init__(self, *, has_synced: bool = True) -> None:
        self.reserved = ReservedAddressSet()
        self.has_synced = has_synced
        """Whether `reserved` includes what the servers reserve."""
        self.ips: frozenset[str] = frozenset()
        """The IPs that lead to this machine."""
        self.listeners: Mapping[ListeningSocket, str] = {}
        """The sockets of other programs, each with the program's name if that is known."""
        self._version = 0
        self._changed = asyncio.Event()

    def notify(self) -> None:
        """Wake the readers of `changes`."""
        self._version += 1
        self._changed.set()
        self._changed.clear()

    async def changes(self) -> AsyncIterator[None]:
        """Yield now, and after each `notify`."""
        while True:
            seen = self._version
            yield
            while seen == self._version:
                await self._changed.wait()
