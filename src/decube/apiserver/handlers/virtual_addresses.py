"""Records which agent holds each virtual address.

    /decube/kubernetes/virtual-addresses/IP      NODE MACHINE, or empty after a release

A server only compares and swaps. Each renewal is a write, so it succeeds only with a majority of
the store, and gives the key a new revision. The agents measure the time between revisions
(`agent/virtual_addresses/election.py`), so neither a store's leases nor wall clocks matter.

A server also watches the keys, and tells how long ago it saw each revision. An agent cannot read
during an election of the store, which would otherwise be added to the time of a failover.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Final

import msgspec

from decube.access.users import ADMINISTRATORS
from decube.apiserver.http.responses import Response, json_response
from decube.kit.errors import Closed, DecubeError
from decube.kit.net.local_addresses import own_addresses
from decube.kube.errors import StatusError, bad_request
from decube.kube.node_users import node_name_of_user
from decube.model.virtual_addresses import Claim, ClaimRequest, ClaimResponse, pool_addresses
from decube.store.types import (
    KeyRange,
    Put,
    RangeRequest,
    Txn,
    WatchRequest,
    has_revision,
    has_value,
)

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from decube.access.users import User
    from decube.apiserver.http.request import ApiRequest
    from decube.kit.clock import Clock
    from decube.model.virtual_addresses import VirtualAddressConfig
    from decube.store.protocol import Store
    from decube.store.types import Compare, KeyValue

_PREFIX: Final = b"/decube/kubernetes/virtual-addresses/"
_WATCH_RETRY_S: Final = 1.0
_WRITES_PER_TXN_MAX: Final = 64
"""etcd allows 128 compares."""


class VirtualAddressHandler:
    """Serves the claims of agents."""

    def __init__(self, store: Store, config: VirtualAddressConfig, clock: Clock) -> None:
        self._api_address = config.api
        self._store, self._clock = store, clock
        self._addresses = frozenset(filter(None, (config.api, *pool_addresses(config.pool))))
        self._arrivals: dict[str, tuple[Claim, float]] = {}

    async def watch_claims(self) -> None:
        """Note when each claim arrives, until cancelled."""
        while True:
            try:
                async with self._store.watch(WatchRequest(range=KeyRange.prefix(_PREFIX))) as watch:
                    async for batch in watch:
                        claims = (_decode(event.kv) for event in batch.events)
                        now_s = self._clock.monotonic_s()
                        self._arrivals |= {ip: (claim, now_s) for ip, claim in claims}
            except Closed:
                return
            except DecubeError:
                pass  # Other parts report a broken store, and agents do without the ages.
            self._arrivals.clear()  # The store may have been restored.
            await self._clock.sleep(_WATCH_RETRY_S)

    async def handle(self, user: User, request: ApiRequest, node: str) -> Response:
        """Apply a `ClaimRequest` of a node's agent. Raises `StatusError` and `DecubeError`."""
        if node_name_of_user(user) != node and ADMINISTRATORS not in user.groups:
            raise StatusError("Forbidden", f'"{user.name}" is not the agent of node "{node}"')
        try:
            claims = msgspec.json.decode(await request.read_body(), type=ClaimRequest)
        except msgspec.DecodeError as error:
            raise bad_request(f"invalid claims of virtual addresses: {error}") from error
        identity = f"{node} {claims.machine}"
        holder = identity.encode()
        may_hold = partial(self._may_hold, claims.machine)
        renewals = {ip: (has_value(_key(ip), holder),) for ip in claims.renew if may_hold(ip)}
        releases = {
            ip: (has_value(_key(ip), holder), has_revision(_key(ip), revision))
            for ip, revision in claims.release.items()
        }
        acquisitions = {
            ip: (has_revision(_key(ip), revision),)
            for ip, revision in claims.acquire.items()
            if may_hold(ip)
        }
        granted = await self._swap(renewals, holder)
        await self._swap(releases, b"")
        granted += await self._swap(acquisitions, holder)
        rows = (await self._store.range(RangeRequest(range=KeyRange.prefix(_PREFIX)))).kvs
        current, now_s = dict(map(_decode, rows)), self._clock.monotonic_s()
        ages_s = {
            ip: now_s - arrived_s
            for ip, (claim, arrived_s) in self._arrivals.items()
            if current.get(ip) == claim
        }
        response = ClaimResponse(
            identity=identity, granted=tuple(granted), claims=current, ages_s=ages_s
        )
        return json_response(msgspec.to_builtins(response))

    async def _swap(self, conditions: Mapping[str, Sequence[Compare]], holder: bytes) -> list[str]:
        """Write the holder of addresses, and return those whose transaction has succeeded."""
        written = []
        for start in range(0, len(conditions), _WRITES_PER_TXN_MAX):
            ips = list(conditions)[start : start + _WRITES_PER_TXN_MAX]
            txn = Txn(
                compares=tuple(compare for ip in ips for compare in conditions[ip]),
                success=tuple(Put(_key(ip), holder) for ip in ips),
                beyond_quota=True,
            )
            if (await self._store.txn(txn)).succeeded:
                written += ips
        return written

    def _may_hold(self, machine: str, ip: str) -> bool:
        """Only a server's own machine gets the APIs' address, so that it leads to a working one."""
        return ip in self._addresses and (ip != self._api_address or machine in own_addresses())


def _decode(row: KeyValue) -> tuple[str, Claim]:
    ip = row.key.removeprefix(_PREFIX).decode(errors="replace")
    return ip, Claim(row.value.decode(errors="replace"), row.mod_revision)


def _key(ip: str) -> bytes:
    return _PREFIX + ip.encode()
