"""The ranges of cluster IPs: the cluster's Service network, and those of its ServiceCIDRs."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING

import msgspec

from decube.kit.net.ip_families import ip_family_of
from decube.kube.kinds import SERVICE_CIDRS
from decube.kube.networks import ClusterIpOrNodePortRange, cluster_ip_range
from decube.store.pages import read_all
from decube.store.types import Compare, KeyRange, has_revision

if TYPE_CHECKING:
    from collections.abc import Iterable

    from decube.model.cluster_networks import ClusterNetworks
    from decube.store.protocol import Store


class _ServiceCidrMetadata(msgspec.Struct, rename="camel"):
    deletion_timestamp: str = ""


class _ServiceCidrSpec(msgspec.Struct):
    cidrs: list[str]


class _PartialServiceCidr(msgspec.Struct):
    metadata: _ServiceCidrMetadata
    spec: _ServiceCidrSpec


class ClusterIpRanges:
    """The ranges of cluster IPs: the configured Service CIDRs, then any ServiceCIDR objects."""

    def __init__(self, networks: ClusterNetworks) -> None:
        self._conditions: dict[str, Compare | None] = dict.fromkeys(networks.service_cidrs)
        """For each CIDR, the condition that its ServiceCIDR is unchanged."""

    async def load_service_cidrs(self, store: Store) -> None:
        """Read the ServiceCIDRs from the store, and add the ranges of those not being deleted."""
        async for row in read_all(store, KeyRange.prefix(SERVICE_CIDRS.key_prefix.encode())):
            with suppress(ValueError):  # An unreadable row offers no addresses.
                item = msgspec.json.decode(row.value, type=_PartialServiceCidr)
                for cidr in () if item.metadata.deletion_timestamp else item.spec.cidrs:
                    if cluster_ip_range(cidr).size > 0:
                        unchanged = has_revision(row.key, row.mod_revision)
                        self._conditions.setdefault(cidr, unchanged)

    def ranges_of_ip_family(self, family: str) -> list[ClusterIpOrNodePortRange]:
        """Return the cluster IP ranges of one IP family (IPv4 or IPv6)."""
        return [cluster_ip_range(cidr) for cidr in self._conditions if ip_family_of(cidr) == family]

    def contains_all_addresses(self, addresses: Iterable[str]) -> bool:
        """Return whether every IP address lies in one of the cluster IP ranges."""
        return all(map(self._find_cidr_containing_ip, addresses))

    def service_cidr_preconditions(self, addresses: Iterable[str]) -> tuple[Compare, ...]:
        """Return transaction conditions that fail if these IPs' ServiceCIDRs have changed."""
        return tuple(
            filter(None, (self._conditions[self._find_cidr_containing_ip(ip)] for ip in addresses))
        )

    def _find_cidr_containing_ip(self, address: str) -> str:
        matches = (cidr for cidr in self._conditions if cluster_ip_range(cidr).contains(address))
        return next(matches, "")
