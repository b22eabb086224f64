"""Limits the connections of a small server, so that waiting clients cannot lock others out.

When all slots are taken, a new connection evicts the one that has waited longest for its client, of
the address that has most connections.
"""

from __future__ import annotations

import asyncio
from contextlib import contextmanager
from dataclasses import dataclass
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterator


@dataclass(slots=True, eq=False)
class Slot:
    """The place of a connection's task."""

    address: str
    task: asyncio.Task[object] | None
    is_busy: bool = False
    is_evicted: bool = False


class ConnectionSlots:
    """The connections of a server, each with a task of its own."""

    def __init__(self, connections_max: int) -> None:
        self._free = connections_max
        self._by_address: dict[str, dict[Slot, None]] = {}

    @contextmanager
    def take(self, address: str) -> Iterator[Slot]:
        """Hold a slot for the current task during a block, which an eviction cancels.

        Raises `ConnectionAbortedError` then, and if all connections are busy.
        """
        if not self._free:
            self._evict()
        slot = Slot(address, asyncio.current_task())
        self._by_address.setdefault(address, {})[slot] = None
        self._free -= 1
        try:
            yield slot
        except asyncio.CancelledError:
            if not slot.is_evicted or slot.task is None or slot.task.uncancel():
                raise
            raise ConnectionAbortedError("a new connection needs its place") from None
        finally:
            if not slot.is_evicted:
                self._release(slot)

    @contextmanager
    def busy(self, slot: Slot) -> Iterator[None]:
        """Protect a connection while the server works for it. Then its wait begins anew."""
        slot.is_busy = True
        try:
            yield
        finally:
            slot.is_busy = False
            if not slot.is_evicted:
                slots = self._by_address[slot.address]
                slots[slot] = slots.pop(slot)

    def _evict(self) -> None:
        addresses = sorted(self._by_address.values(), key=len, reverse=True)
        slot = next((slot for slots in addresses for slot in slots if not slot.is_busy), None)
        if slot is None or slot.task is None:
            raise ConnectionAbortedError("too many connections")
        slot.is_evicted = True
        slot.task.cancel()
        self._release(slot)

    def _release(self, slot: Slot) -> None:
        slots = self._by_address[slot.address]
        del slots[slot]
        if not slots:
            del self._by_address[slot.address]
        self._free += 1


def peer_address(writer: asyncio.StreamWriter) -> str:
    """Return the IP address of a connection's client; "" for a Unix socket."""
    peer = writer.get_extra_info("peername")
    return peer[0] if peer else ""
