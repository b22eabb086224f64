"""Groups addresses and ports into the `subsets` of an Endpoints object.

Each port is in exactly one subset, together with all ports that have the same addresses. If A and B
serve 80 and 443, and C serves only 80, the subsets are ([A, B, C], [80]) and ([A, B], [443]).
"""

from __future__ import annotations

from itertools import groupby
from operator import attrgetter
from typing import TYPE_CHECKING, NamedTuple

import msgspec

from decube.controllers.workloads.counts import omit_empty_fields

if TYPE_CHECKING:
    from collections.abc import Iterable

    from decube.kube.api import EndpointAddress, EndpointPort, EndpointSubset


class SubsetAddress(NamedTuple):
    """An address with the ports that it serves, and whether it is ready."""

    address: EndpointAddress
    ports: list[EndpointPort]
    is_ready: bool


def repack_subsets(addresses: Iterable[SubsetAddress]) -> list[EndpointSubset]:
    """Return the subsets in a canonical order, like `endpoints.RepackSubsets`."""
    ports: dict[bytes, EndpointPort] = {}
    addresses_by_port: dict[bytes, list[SubsetAddress]] = {}
    in_order = sorted(addresses, key=_address_ip_and_pod_uid)
    for served_ports, group in groupby(in_order, attrgetter("ports")):
        members = list(group)
        for port in served_ports or [{}]:
            port_key = msgspec.json.encode(port, order="sorted")
            ports[port_key] = port
            addresses_by_port.setdefault(port_key, []).extend(members)
    port_groups: dict[tuple[tuple[str, str], ...], list[bytes]] = {}
    for port_key, members in addresses_by_port.items():
        port_groups.setdefault(tuple(map(_address_ip_and_pod_uid, members)), []).append(port_key)
    subsets = []
    for port_keys in sorted(map(sorted, port_groups.values())):
        members = addresses_by_port[port_keys[0]]
        subset: EndpointSubset = {
            "addresses": [member.address for member in members if member.is_ready],
            "notReadyAddresses": [member.address for member in members if not member.is_ready],
            "ports": [ports[port_key] for port_key in port_keys if ports[port_key]],
        }
        subsets.append(omit_empty_fields(subset))
    return subsets


def _address_ip_and_pod_uid(member: SubsetAddress) -> tuple[str, str]:
    return member.address["ip"], member.address.get("targetRef", {}).get("uid", "")
