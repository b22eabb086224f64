"""Records which agent holds each virtual address.

    /decube/kubernetes/virtual-addresses/IP      NODE MACHINE, or empty after a release

Each renewal is a write, so it succeeds only with a majority of the store, and gives the key a new
revision. The agents measure the time between revisions (`agent/virtual_addresses/election.py`), so
neither a store's leases nor wall clocks matter. A server does not rely on them: it replaces the
claim of another node only once it has known that revision for `LEASE_S` itself.

A server also watches the keys, and tells how long ago it saw each revision. An agent cannot read
during an election of the store, which would otherwise be added to the time of a failover.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Final

from decube.apiserver.auth.agents import AGENT_OF_NODE, NodeName
from decube.kit.errors import Closed, DecubeError
from decube.kit.net.local_addresses import own_addresses
from decube.kube.networks import VIRTUAL_ADDRESSES_PATH
from decube.model.virtual_addresses import (
    LEASE_S,
    Claim,
    ClaimRequest,
    ClaimResponse,
    pool_addresses,
)
from decube.serving.rest.routing import post
from decube.store.row_format import RAW
from decube.store.table import Table, commit, provided
from decube.store.types import (
    RangeRequest,
    WatchRequest,
    has_revision,
    has_value,
)

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from decube.kit.clock import Clock
    from decube.model.virtual_addresses import VirtualAddressConfig
    from decube.store.protocol import Store
    from decube.store.types import Compare, KeyValue

HOLDERS: Final = Table(
    b"/decube/kubernetes/virtual-addresses/", RAW, "virtual addresses", beyond_quota=True
)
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
        self._known_since: dict[str, tuple[Claim, float]] = {}
        """Unlike arrivals, this includes claims that were only read, and outlasts a watch."""

    async def watch_claims(self) -> None:
        """Note when each claim arrives, until cancelled."""
        while True:
            try:
                async with self._store.watch(WatchRequest(range=HOLDERS.keys())) as watch:
                    async for batch in watch:
                        claims = dict(_decode(event.kv) for event in batch.events)
                        now_s = self._clock.monotonic_s()
                        self._arrivals |= {ip: (claim, now_s) for ip, claim in claims.items()}
                        self._note(claims)
            except Closed:
                return
            except DecubeError:
                pass  # Other parts report a broken store, and agents do without the ages.
            self._arrivals.clear()  # The store may have been restored.
            await self._clock.sleep(_WATCH_RETRY_S)

    @post(
        VIRTUAL_ADDRESSES_PATH + "{node}",
        AGENT_OF_NODE,
        seat="none",
        example={"machine": "192.0.2.11"},
    )
    async def claim_virtual_addresses(self, node: NodeName, body: ClaimRequest) -> ClaimResponse:
        """Renew, release and acquire the addresses of a node, and return the holders of all."""
        identity = f"{node} {body.machine}"
        holder = identity.encode()
        may_hold = partial(self._may_hold, body.machine)
        renewals = {ip: (has_value(_key(ip), holder),) for ip in body.renew if may_hold(ip)}
        releases = {
            ip: (has_value(_key(ip), holder), has_revision(_key(ip), revision))
            for ip, revision in body.release.items()
        }
        granted = await self._swap(renewals, holder)
        await self._swap(releases, b"")
        current = await self._read_claims()
        acquisitions = {
            ip: (has_revision(_key(ip), revision),)
            for ip, revision in body.acquire.items()
            if may_hold(ip) and self._is_free(ip, current.get(ip, Claim()), revision, identity)
        }
        if acquisitions:
            granted += await self._swap(acquisitions, holder)
            current = await self._read_claims()
        granted = [ip for ip in granted if current.get(ip, Claim()).holder == identity]
        now_s = self._clock.monotonic_s()
        ages_s = {
            ip: now_s - arrived_s
            for ip, (claim, arrived_s) in self._arrivals.items()
            if current.get(ip) == claim
        }
        return ClaimResponse(
            identity=identity, granted=tuple(granted), claims=current, ages_s=ages_s
        )

    async def _read_claims(self) -> dict[str, Claim]:
        rows = (await self._store.range(RangeRequest(range=HOLDERS.keys()))).kvs
        claims = dict(map(_decode, rows))
        self._note(claims)
        return claims

    def _note(self, claims: Mapping[str, Claim]) -> None:
        now_s = self._clock.monotonic_s()
        for ip, claim in claims.items():
            if ip not in self._known_since or self._known_since[ip][0] != claim:
                self._known_since[ip] = (claim, now_s)

    def _is_free(self, ip: str, claim: Claim, revision: int, identity: str) -> bool:
        """Return whether a node may replace the claim that was just read, naming its revision."""
        if claim.revision != revision:
            return False
        if claim.holder in ("", identity):
            return True
        return self._clock.monotonic_s() - self._known_since[ip][1] >= LEASE_S

    async def _swap(self, conditions: Mapping[str, Sequence[Compare]], holder: bytes) -> list[str]:
        """Write the holder of addresses, and return those whose transaction has succeeded."""
        written = []
        for start in range(0, len(conditions), _WRITES_PER_TXN_MAX):
            ips = list(conditions)[start : start + _WRITES_PER_TXN_MAX]
            checks = (provided(*conditions[ip]) for ip in ips)
            puts = (HOLDERS.row(ip).overwriting(holder) for ip in ips)
            if await commit(self._store, *checks, *puts):
                written += ips
        return written

    def _may_hold(self, machine: str, ip: str) -> bool:
        """Only a server's own machine gets the APIs' address, so that it leads to a working one."""
        return ip in self._addresses and (ip != self._api_address or machine in own_addresses())


def _decode(row: KeyValue) -> tuple[str, Claim]:
    ip = row.key.removeprefix(HOLDERS.prefix).decode(errors="replace")
    return ip, Claim(row.value.decode(errors="replace"), row.mod_revision)


def _key(ip: str) -> bytes:
    return HOLDERS.row(ip).key
