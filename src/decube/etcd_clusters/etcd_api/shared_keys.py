"""The etcd keys that a cluster's managers share, below `/decube/cluster/`.

`settings` is one JSON document, updated by compare-and-swap. `lock` lets one manager at a time
change the cluster. It is a leased key: if the lease cannot be renewed in time, the work under the
lock is cancelled by the manager's own clock, before etcd expires the lease.
"""

from __future__ import annotations

import asyncio
import base64
import contextlib
from typing import TYPE_CHECKING, Final

import msgspec

from decube.etcd_clusters.etcd_api.messages import (
    EtcdResponse,
    LeaseGrantResponse,
    RangeResponse,
    TxnResponse,
)
from decube.kit.clock import Clock, SystemClock
from decube.kit.errors import Conflict, DecubeError, Unavailable

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable, Mapping

    from decube.etcd_clusters.etcd_api.client import EtcdGatewayClient

PREFIX: Final = b"/decube/cluster/"
SETTINGS: Final = PREFIX + b"settings"
LOCK: Final = PREFIX + b"lock"
LEADER_TRANSFER: Final = PREFIX + b"leader-transfer"

_TRIES_MAX: Final = 10
TTL_S: Final = 10
_RENEWAL_S: Final = 2.5
_SAFE_S: Final = 8.0
_SYSTEM_CLOCK: Final = SystemClock()


class SharedSettings(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The cluster-wide settings that administrators change with `decube cluster` commands."""

    # The desired number of members, or 0 to use the machines' own configuration.
    size: int = 0
    # Who paused automatic changes and when, or "" if they are not paused.
    paused: str = ""
    # The desired etcd version, or "" if each member keeps its own.
    version: str = ""
    # When a member was last removed automatically (RFC 3339).
    healed_at: str = ""
    # The peer URLs of the machines that may join, or none if any may.
    peer_urls: tuple[str, ...] = ()

    def admits(self, peer_url: str) -> bool:
        """Return whether the machine with this peer URL may become a member."""
        return not self.peer_urls or peer_url in self.peer_urls


class SharedKeys:
    """Reads and writes the managers' shared keys and leases through one etcd member."""

    def __init__(self, etcd: EtcdGatewayClient, url: str) -> None:
        self._etcd = etcd
        self._url = url

    async def settings(self) -> SharedSettings:
        """Read the cluster-wide settings from etcd, ignoring fields from newer releases."""
        settings, _ = await self._read_settings()
        return settings

    async def change_settings(
        self, change: Callable[[SharedSettings], SharedSettings]
    ) -> SharedSettings:
        """Update the cluster-wide settings by compare-and-swap. Raises `Conflict` on contention."""
        for _ in range(_TRIES_MAX):
            current, revision = await self._read_settings()
            desired = change(current)
            unchanged = {
                "key": _to_base64(SETTINGS),
                "target": "MOD",
                "result": "EQUAL",
                "mod_revision": str(revision),
            }
            value = msgspec.json.encode(desired)
            put = {"request_put": {"key": _to_base64(SETTINGS), "value": _to_base64(value)}}
            if await self._run_txn(unchanged, put):
                return desired
        raise Conflict("the settings of the cluster keep changing: try again")

    async def _read_settings(self) -> tuple[SharedSettings, int]:
        response = await self.get(SETTINGS)
        if not response.kvs:
            return SharedSettings(), 0
        (row,) = response.kvs
        return msgspec.json.decode(row.value, type=SharedSettings), row.mod_revision

    async def get(self, key: bytes, end: bytes = b"") -> RangeResponse:
        """Read a key, or a range of keys."""
        request = {"key": _to_base64(key), "range_end": _to_base64(end)}
        return await self._etcd.call(self._url, "/v3/kv/range", request, RangeResponse)

    async def put(self, key: bytes, value: bytes) -> None:
        """Write a key."""
        request = {"key": _to_base64(key), "value": _to_base64(value)}
        await self._etcd.call(self._url, "/v3/kv/put", request, EtcdResponse)

    async def delete(self, key: bytes, end: bytes = b"") -> None:
        """Delete a key, or a range of keys."""
        request = {"key": _to_base64(key), "range_end": _to_base64(end)}
        await self._etcd.call(self._url, "/v3/kv/deleterange", request, EtcdResponse)

    async def grant(self, ttl_s: int) -> int:
        """Create a lease."""
        request = {"TTL": str(ttl_s)}
        return (await self._etcd.call(self._url, "/v3/lease/grant", request, LeaseGrantResponse)).id

    async def renew(self, lease: int) -> bool:
        """Renew a lease. Returns whether it still exists."""
        response = await self._etcd.call(
            self._url, "/v3/lease/keepalive", {"ID": str(lease)}, LeaseKeepAliveResponse
        )
        return response.result.ttl > 0

    async def revoke(self, lease: int) -> None:
        """Revoke a lease, which deletes its keys."""
        await self._etcd.call(self._url, "/v3/lease/revoke", {"ID": str(lease)}, EtcdResponse)

    async def create(self, key: bytes, value: bytes, lease: int) -> bool:
        """Create an etcd key attached to a lease, unless it exists. Return if it was created."""
        absent = {
            "key": _to_base64(key),
            "target": "CREATE",
            "result": "EQUAL",
            "create_revision": "0",
        }
        content = {"key": _to_base64(key), "value": _to_base64(value), "lease": str(lease)}
        return await self._run_txn(absent, {"request_put": content})

    async def _run_txn(self, compare: Mapping[str, str], success: Mapping[str, object]) -> bool:
        request = {"compare": [compare], "success": [success]}
        response = await self._etcd.call(self._url, "/v3/kv/txn", request, TxnResponse)
        return response.succeeded


class LeaseKeepAliveResponse(msgspec.Struct, frozen=True, kw_only=True):
    """The response to a lease keep-alive, which the gateway wraps because the RPC is a stream."""

    result: LeaseGrantResponse = LeaseGrantResponse()


def _to_base64(data: bytes) -> str:
    return base64.b64encode(data).decode()


@contextlib.asynccontextmanager
async def cluster_lock(
    keys: SharedKeys, holder: str, purpose: str, clock: Clock = _SYSTEM_CLOCK
) -> AsyncIterator[None]:
    """Hold the cluster lock during a block. Raises `Conflict` if another manager holds it.

    If the lock is lost, the block is cancelled and `Unavailable` is raised.
    """
    requested_s = clock.monotonic_s()
    lease = await keys.grant(TTL_S)
    deadline: asyncio.Timeout | None = None
    try:
        if not await keys.create(LOCK, f"{holder}: {purpose}".encode(), lease):
            response = await keys.get(LOCK)
            held = (
                response.kvs[0].value.decode(errors="replace")
                if response.kvs
                else "another manager"
            )
            raise Conflict(f"the cluster is being changed by {held}")
        async with asyncio.timeout(None) as deadline:
            renewing = asyncio.create_task(_renew_lease(keys, lease, deadline, requested_s, clock))
            try:
                yield
            finally:
                renewing.cancel()
    except TimeoutError:
        if deadline is None or not deadline.expired():
            raise
        raise Unavailable(f"the lock of the cluster was lost during: {purpose}") from None
    finally:
        with contextlib.suppress(DecubeError):
            await keys.revoke(lease)


async def _renew_lease(
    keys: SharedKeys, lease: int, deadline: asyncio.Timeout, renewed_s: float, clock: Clock
) -> None:
    """Keep the cluster lock's lease alive, extending the holder's timeout with each renewal."""
    loop = asyncio.get_running_loop()
    while True:
        deadline.reschedule(loop.time() + _SAFE_S - (clock.monotonic_s() - renewed_s))
        await clock.sleep(_RENEWAL_S)
        requested_s = clock.monotonic_s()
        try:
            if not await keys.renew(lease):
                deadline.reschedule(loop.time())
                return
        except Unavailable:
            continue
        renewed_s = requested_s
