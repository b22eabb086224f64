"""Translates changed Service addresses and endpoints into minimal nftables updates."""

from __future__ import annotations

from ipaddress import collapse_addresses, ip_network
from itertools import zip_longest
from typing import TYPE_CHECKING, Any, Final
from zlib import crc32

from decube.agent.service_proxy.frontends import ALL_PORTS, ServiceFrontend
from decube.agent.service_proxy.table import (
    ALL_PORTS_PREFIX,
    EXTERNAL_OFFSET,
    load_balancing_chain_name,
    nft_load_balancing_chain_script,
    proxy_nft_table_name,
)

if TYPE_CHECKING:
    from collections.abc import Iterable

    from decube.kit.net.ip_families import IpFamily

    Slot = tuple[str, int, str]
    """An element of the map `endpoints`: a frontend address, a slot index or id, an endpoint."""

_ENDPOINT_ID_MIN: Final = 1 << 30
"""Higher than all slot indexes."""
_NO_FRONTEND: Final = ServiceFrontend(())


class NftablesChangeSet:
    """Changes to the nftables table, for one transaction. Deletions precede additions."""

    def __init__(self, family: IpFamily, chains: set[str]) -> None:
        """`chains` names the existing nftables chains. This object adds those that it creates."""
        self.family = family
        self._chains = chains
        self.new_chains_script = ""
        """The `nft` commands that create the chains to which new elements refer."""
        self.removed: dict[str, list[str]] = {}
        """The keys to delete, by the name of their set or map."""
        self.added: dict[str, list[str]] = {}
        """The elements to add, by the name of their set or map."""
        self.removed_slots: list[Slot] = []
        self.added_slots: list[Slot] = []
        """Elements of the map `endpoints`. They are numerous, so they are formatted lazily."""

    @property
    def is_empty(self) -> bool:
        """Whether there is no nftables change to commit."""
        return not (self.removed or self.added or self.removed_slots or self.added_slots)

    def update_service_frontend(
        self, address: str, old: ServiceFrontend | None, new: ServiceFrontend | None
    ) -> None:
        """Record the nftables changes for an added, changed or removed Service address."""
        if address.endswith(ALL_PORTS):
            self._update_all_ports(address.removesuffix(ALL_PORTS), old, new)
            return
        self._update_verdict_map(
            "services", address, _nft_verdict_for_frontend(old), _nft_verdict_for_frontend(new)
        )
        old, new = old or _NO_FRONTEND, new or _NO_FRONTEND
        self._update_endpoint_maps(address, 0, old, new)
        if old.external_endpoints is not None or new.external_endpoints is not None:
            views = (
                _frontend_for_external_traffic_policy_local(old),
                _frontend_for_external_traffic_policy_local(new),
            )
            verdicts = (_nft_verdict_for_frontend(view, is_external=True) for view in views)
            self._update_verdict_map("services_for_others", address, *verdicts)
            self._update_endpoint_maps(
                address, EXTERNAL_OFFSET, *(view or _NO_FRONTEND for view in views)
            )
        if old.source_ranges or new.source_ranges:
            self._update_source_ranges(address, old.source_ranges, new.source_ranges)

    def update_set(self, name: str, old: Iterable[str], new: Iterable[str]) -> None:
        """Record the difference between the old and new elements of an nftables set or map."""
        old, new = set(old), set(new)
        if removed := old - new:
            keys = (element.partition(" : ")[0] for element in removed)
            self.removed.setdefault(name, []).extend(sorted(keys))
        if added := new - old:
            self.added.setdefault(name, []).extend(sorted(added))

    def to_nft_script(self) -> str:
        """Return these changes as `nft` commands, or "" if there are none."""
        lines, table = [self.new_chains_script], proxy_nft_table_name(self.family)
        removed = [f"{address} . {index}" for address, index, _ in self.removed_slots]
        added = [f"{address} . {index} : {target}" for address, index, target in self.added_slots]
        for action, sets in (
            ("delete", {**self.removed, "endpoints": removed}),
            ("add", {**self.added, "endpoints": added}),
        ):
            lines += (
                f"{action} element {table} {name} {{ {', '.join(elements)} }}\n"
                for name, elements in sets.items()
                if elements
            )
        return "".join(lines)

    def _update_all_ports(
        self, ip: str, old: ServiceFrontend | None, new: ServiceFrontend | None
    ) -> None:
        def verdict(frontend: ServiceFrontend | None) -> str:
            if frontend is not None and frontend.endpoints:
                return f"goto {ALL_PORTS_PREFIX}{len(frontend.endpoints)}"
            return _nft_verdict_for_frontend(frontend)

        def elements(frontend: ServiceFrontend | None) -> list[str]:
            slots = enumerate((frontend or _NO_FRONTEND).endpoints)
            return [f"{ip} . {index} : {endpoint}" for index, endpoint in slots]

        self._update_verdict_map("addresses", ip, verdict(old), verdict(new))
        self.update_set("address_endpoints", elements(old), elements(new))

    def _update_source_ranges(
        self, address: str, old: tuple[str, ...], new: tuple[str, ...]
    ) -> None:
        self.update_set("restricted", [address] * bool(old), [address] * bool(new))
        self.update_set(
            "sources",
            _source_range_set_elements(address, old),
            _source_range_set_elements(address, new),
        )

    def _update_verdict_map(self, map_name: str, address: str, old: str, new: str) -> None:
        if old == new:
            return
        if old:
            self.removed.setdefault(map_name, []).append(address)
        if new:
            chain = new.removeprefix("goto ")
            if chain not in self._chains:
                self._chains.add(chain)
                self.new_chains_script += nft_load_balancing_chain_script(self.family, chain)
            self.added.setdefault(map_name, []).append(f"{address} : {new}")

    def _update_endpoint_maps(
        self, address: str, first_index: int, old: ServiceFrontend, new: ServiceFrontend
    ) -> None:
        if not (old.affinity_timeout_s or new.affinity_timeout_s):
            self._update_endpoints_without_affinity(
                address, first_index, old.endpoints, new.endpoints
            )
            return
        old_slots, old_ids = _nft_elements_for_endpoints(address, first_index, old)
        new_slots, new_ids = _nft_elements_for_endpoints(address, first_index, new)
        self.removed_slots += sorted(old_slots - new_slots)
        self.added_slots += sorted(new_slots - old_slots)
        self.update_set("endpoint_ids", old_ids, new_ids)

    def _update_endpoints_without_affinity(
        self, address: str, first_index: int, old: tuple[str, ...], new: tuple[str, ...]
    ) -> None:
        if old == new:
            return
        if not old:
            slots = enumerate(new, first_index)
            self.added_slots += [(address, index, endpoint) for index, endpoint in slots]
            return
        for index, (old_endpoint, new_endpoint) in enumerate(zip_longest(old, new), first_index):
            if old_endpoint != new_endpoint:
                if old_endpoint:
                    self.removed_slots.append((address, index, old_endpoint))
                if new_endpoint:
                    self.added_slots.append((address, index, new_endpoint))


def keep_endpoint_slots(old: ServiceFrontend, new: ServiceFrontend) -> ServiceFrontend:
    """Reorder the new endpoints so that as few as possible move to another slot."""
    external = new.external_endpoints
    return new._replace(
        endpoints=_keep_positions(old.endpoints, new.endpoints),
        external_endpoints=external and _keep_positions(old.external_endpoints or (), external),
    )


def _keep_positions(old: tuple[str, ...], new: tuple[str, ...]) -> tuple[str, ...]:
    """Permute distinct endpoints: each one that can keep its old index does."""
    kept = set(old[: len(new)]).intersection(new)
    others = (endpoint for endpoint in new if endpoint not in kept)
    head = [endpoint if endpoint in kept else next(others) for endpoint in old[: len(new)]]
    return (*head, *others)


def _nft_elements_for_endpoints(
    address: str, first_index: int, frontend: ServiceFrontend
) -> tuple[set[Slot], list[str]]:
    """Return the nftables map elements that route one Service address to its endpoints.

    The two results are for the maps `endpoints` and `endpoint_ids`. Only session affinity uses the
    latter: it pins a client to an endpoint's id, a hash that is stable across proxy restarts.
    External clients use separate ids, valid only while the endpoint takes external traffic.
    """
    if not frontend.affinity_timeout_s:
        slots = enumerate(frontend.endpoints, first_index)
        return {(address, index, endpoint) for index, endpoint in slots}, []
    by_id: dict[int, str] = {}
    for endpoint in frontend.endpoints:
        endpoint_id = _ENDPOINT_ID_MIN + crc32(endpoint.encode(), first_index) % _ENDPOINT_ID_MIN
        while endpoint_id in by_id:
            endpoint_id += 1
        by_id[endpoint_id] = endpoint
    return (
        {(address, endpoint_id, endpoint) for endpoint_id, endpoint in by_id.items()},
        [f"{address} . {index} : {target}" for index, target in enumerate(by_id, first_index)],
    )


def _frontend_for_external_traffic_policy_local(
    frontend: ServiceFrontend,
) -> ServiceFrontend | None:
    """Return the endpoints and settings for external clients (`externalTrafficPolicy: Local`).

    Returns None if external clients use the same endpoints as all other clients.
    """
    if frontend.external_endpoints is None:
        return None
    return frontend._replace(endpoints=frontend.external_endpoints)


def _nft_verdict_for_frontend(
    frontend: ServiceFrontend | None, *, is_external: bool = False
) -> str:
    if frontend is None:
        return ""
    if slots := len(frontend.endpoints):
        timeout_s = frontend.affinity_timeout_s
        return "goto " + load_balancing_chain_name(slots, timeout_s, is_external=is_external)
    return "drop" if frontend.has_cluster_endpoints else "goto refuse"


def _source_range_set_elements(address: str, cidrs: Iterable[str]) -> list[str]:
    """Return `loadBalancerSourceRanges` as nftables set elements, merging overlapping CIDRs."""
    networks: list[Any] = [ip_network(cidr, strict=False) for cidr in cidrs]  # of one family
    return [f"{address} . {network}" for network in collapse_addresses(networks)]
