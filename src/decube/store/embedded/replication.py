"""Replication of the embedded store, run by threads of the Rust core.

It starts before the store's ports open, so that a standby never accepts a write.
"""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import TYPE_CHECKING, Literal

import msgspec

from decube import _native
from decube.model.replication import ReplicationState
from decube.store.embedded.errors import translate

if TYPE_CHECKING:
    from collections.abc import Callable
    from typing import Self


class PeerTls(msgspec.Struct, frozen=True, kw_only=True):
    """The PEM files for replication, used both by the peer listener and for dialing."""

    cert_file: Path
    key_file: Path
    ca_file: Path | None = None
    client_auth: Literal["none", "request", "require"] = "none"
    reload_interval_s: float


class ReplicationOptions(msgspec.Struct, frozen=True, kw_only=True):
    """Replication options. `role` applies to the first start; later roles are in the store.

    A peer that is silent for `peer_timeout_s` is disconnected and dialed again after
    `retry_interval_s`. After `retries_max` failures it is reported as down, and dialed less often.
    `etcd_scheme` is `https://` where the etcd ports of all servers use TLS.
    """

    role: Literal["primary", "standby"]
    node_id: str
    listen_address: str
    peer_addresses: tuple[str, ...] = ()
    etcd_scheme: str = ""
    token: str = ""
    tls: PeerTls | None = None
    peer_timeout_s: float = 5.0
    retry_interval_s: float = 1.0
    retries_max: int = 3


class Replication:
    """Replication of one store. Stop it before the store is closed."""

    def __init__(self, native: _native.Replication) -> None:
        self._native = native
        self.address = native.address

    @classmethod
    async def start(cls, engine: _native.Engine, options: ReplicationOptions) -> Self:
        """Take the role and open the peer port. `announce` makes this server known to its peers.

        Raises `Unavailable` (`reason` `address_in_use`), `Denied` and `Invalid`.
        """
        return cls(await _call_engine_in_thread(lambda: engine.start_replication(options)))

    def state(self) -> ReplicationState:
        """Return the current state without `tails`. Fast enough for several calls a second."""
        return msgspec.convert(self._native.state(), ReplicationState)

    def tails(self) -> tuple[str, ...]:
        """List the files with log frames that a former primary never replicated."""
        return self._native.tails()

    async def step_down_if_replaced(self) -> None:
        """Check whether a peer has replaced this primary, and if so step down. Takes up to 2 s."""
        await _call_engine_in_thread(self._native.ask_peers)

    def announce(self, *, rest: str, grpc: str, etcd: str) -> None:
        """Send the addresses of this server's ports to its peers. The first call connects them."""
        self._native.announce(rest, grpc, etcd)

    async def promote(self, *, force: bool = False) -> None:
        """Become the primary of a new term.

        Raises `Conflict` for a primary, and for a standby without a copy of the data unless `force`
        is set.
        """
        await _call_engine_in_thread(lambda: self._native.promote(force))

    async def demote(self) -> None:
        """Become a standby. Raises `Conflict` for a standby."""
        await _call_engine_in_thread(self._native.demote)

    async def copy_revisions(
        self, revisions: list[tuple[int, list[tuple[bytes, bytes | None, int]]]]
    ) -> int:
        """Apply revisions of the primary and return the resulting revision of the store.

        Each has its writes: key, value (None deletes), lease. Raises `Conflict` (not a standby,
        connected to its primary, or a gap: `wanted`), and the errors of a transaction.
        """
        return await _call_engine_in_thread(lambda: self._native.copy_revisions(revisions))

    async def stop(self, _grace_s: float = 0.0) -> None:
        """Disconnect from the peers immediately. Idempotent."""
        await asyncio.to_thread(self._native.stop)


async def _call_engine_in_thread[T](call: Callable[[], T]) -> T:
    try:
        return await asyncio.to_thread(call)
    except _native.StoreError as error:
        raise translate(error) from None
