"""Groups addresses and ports into the subsets of Endpoints.

    10.0.0.1 offers 80 and 443, 10.0.0.2 offers 80 and 443, 10.0.0.3 offers 80
    {addresses: [10.0.0.1, 10.0.0.2, 10.0.0.3], ports: [80]}, {addresses: [10.0.0.1, 10.0.0.2], ...}

So every port is in one subset, with all of its addresses.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, NamedTuple

import msgspec

if TYPE_CHECKING:
    from collections.abc import Iterable

    from decube.parts.orchestrator.model.metadata import Object

ADDRESSES_MAX: Final = 1000
"""The addresses in one Endpoints object. EndpointSlices have all."""


class Address(NamedTuple):
    """An address with its ports, and whether it takes requests."""

    fields: dict[str, Any]
    ports: list[dict[str, Any]]
    is_ready: bool


def subsets_of(addresses: Iterable[Address]) -> list[Object]:
    """Return the subsets in a fixed order."""
    ports: dict[bytes, Object] = {}
    offered: dict[bytes, list[Address]] = {}
    for address in sorted(addresses, key=_order):
        for port in address.ports or [{}]:
            key = msgspec.json.encode(port, order="sorted")
            ports[key] = port
            offered.setdefault(key, []).append(address)
    groups: dict[tuple[tuple[str, str], ...], list[bytes]] = {}
    for key, group in offered.items():
        groups.setdefault(tuple(map(_order, group)), []).append(key)
    subsets = []
    for keys in sorted(map(sorted, groups.values())):
        subset: Object = {}
        for name, is_ready in (("addresses", True), ("notReadyAddresses", False)):
            found = [one.fields for one in offered[keys[0]] if one.is_ready is is_ready]
            if found:
                subset[name] = found
        if found_ports := [ports[key] for key in keys if ports[key]]:
            subset["ports"] = found_ports
        subsets.append(subset)
    return subsets


def _order(address: Address) -> tuple[str, str]:
    return address.fields["ip"], address.fields.get("targetRef", {}).get("uid", "")


def limited(addresses: list[Address]) -> list[Address]:
    """Return as many addresses as fit, ready ones first."""
    return sorted(addresses, key=lambda one: not one.is_ready)[:ADDRESSES_MAX]
