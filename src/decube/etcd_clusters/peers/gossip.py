"""SWIM gossip between managers: tracks which machines are alive, and spreads their metadata.

The protocol runs on a thread of the Rust core (`crates/gossip`).
`docs/internals/gossip.md` describes it.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping, Sequence
from typing import Literal, Self

import msgspec

from decube import _native
from decube.store.embedded.errors import translate


class GossipOptions(msgspec.Struct, frozen=True, kw_only=True):
    """The addresses, keys and timeouts of gossip. The defaults are memberlist's for a LAN.

    The first key encrypts, and all keys decrypt; without keys, traffic is plain text. Port 0 in
    `listen` selects a free port, and port 0 in `advertise` means the port that was selected.
    """

    listen: str
    advertise: str
    label: str = ""
    keys: tuple[bytes, ...] = ()
    probe_interval_s: float = 1.0
    probe_timeout_s: float = 0.5
    suspicion_s: float = 4.0


class GossipPeer(msgspec.Struct, frozen=True):
    """Another gossip member. `metadata` is empty until it arrives, also after the member restarts.

    `silent_s` is the time since any member last heard from it.
    """

    address: str
    state: Literal["alive", "suspect", "dead", "left"]
    metadata: bytes
    silent_s: float


class GossipStatistics(msgspec.Struct, frozen=True, kw_only=True):
    """Gossip frame counters since the start. Rejected frames are counted by reason."""

    frames_sent: int
    frames_received: int
    frames_rejected: Mapping[str, int]


class Gossip:
    """This machine's gossip endpoint. Only the event loop that opened it may use it."""

    def __init__(self, native: _native.Gossip) -> None:
        self._native = native
        self.address = native.address
        self._changed = asyncio.Event()
        self._loop = asyncio.get_running_loop()
        self._descriptor: int | None = native.fileno()
        self._loop.add_reader(self._descriptor, self._on_gossip_changed)

    @classmethod
    async def open(cls, options: GossipOptions, metadata: bytes) -> Self:
        """Bind the UDP and TCP ports, and start gossiping with this metadata.

        Raises `Unavailable` (`reason` `address_in_use`), `Denied`, `Invalid` and `TooLarge`.
        """
        return cls(await asyncio.to_thread(_call_native, _native.Gossip.open, options, metadata))

    def publish(self, metadata: bytes) -> None:
        """Replace this member's metadata. Raises `TooLarge` above 64 KiB."""
        _call_native(self._native.publish, metadata)

    def join(self, addresses: Sequence[str]) -> None:
        """Set the seed addresses, which are contacted until their members are known.

        Call it regularly with the addresses from discovery.
        """
        _call_native(self._native.join, list(addresses))

    def peers(self) -> tuple[GossipPeer, ...]:
        """Return the other gossip members. Dead and departed ones stay listed for a day."""
        return tuple(GossipPeer(*peer) for peer in _call_native(self._native.peers))

    async def wait_for_change(self, within_s: float) -> None:
        """Wait until a member's state or metadata has changed since the last call."""
        try:
            async with asyncio.timeout(within_s):
                await self._changed.wait()
        except TimeoutError:
            return
        self._changed.clear()

    def set_keys(self, keys: Sequence[bytes]) -> None:
        """Replace the gossip keys: the first encrypts, all decrypt. Raises `Invalid`."""
        _call_native(self._native.set_keys, list(keys))

    def statistics(self) -> GossipStatistics:
        """Return the counts of gossip messages since gossip started."""
        sent, received, rejected = _call_native(self._native.statistics)
        return GossipStatistics(
            frames_sent=sent, frames_received=received, frames_rejected=rejected
        )

    async def close(self) -> None:
        """Leave the gossip cluster and close the ports, within a second. Idempotent."""
        if self._descriptor is not None:
            self._loop.remove_reader(self._descriptor)
            self._descriptor = None
        await asyncio.to_thread(self._native.close)

    def _on_gossip_changed(self) -> None:
        self._native.hush()
        self._changed.set()


def _call_native[**P, T](call: Callable[P, T], *arguments: P.args, **keywords: P.kwargs) -> T:
    try:
        return call(*arguments, **keywords)
    except _native.StoreError as error:
        raise translate(error) from None
