"""The connections that a NetworkPolicy allows, as expressions of nftables.

Texts of a policy never get into an expression: only numbers, networks and names of groups do.
"""

from __future__ import annotations

from ipaddress import IPv4Network
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import msgspec

from decube.parts.orchestrator.model.protocols import PROTOCOLS
from decube.parts.orchestrator.policies.protocol import PodGroup

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.parts.orchestrator.model.metadata import Object

_FIELDS: Final = {"Ingress": ("ingress", "from", "saddr"), "Egress": ("egress", "to", "daddr")}
_ANY: Final = "{}"


class AllowRule(NamedTuple):
    """Connections that match an expression. An empty one matches all."""

    expression: str
    groups: tuple[PodGroup, ...]


def allow_rules(policy: Object, direction: str) -> Iterator[AllowRule]:
    """Yield what a policy allows its pods: `Ingress` or `Egress`."""
    field, peers, _ = _FIELDS[direction]
    for rule in policy["spec"].get(field) or ():
        for peer in rule.get(peers) or (None,):
            for port in rule.get("ports") or (None,):
                if (found := _allowed(policy, direction, peer, port)) is not None:
                    yield found


def groups_of(policy: Object) -> frozenset[PodGroup]:
    """Return all groups that a policy refers to."""
    allowed = (one for direction in _FIELDS for one in allow_rules(policy, direction))
    return frozenset(group for one in allowed for group in one.groups)


def _allowed(
    policy: Object, direction: str, peer: Object | None, port: Object | None
) -> AllowRule | None:
    """Return the connections with a peer at a port, None if there can be none."""
    if port is not None and port.get("protocol", "TCP") not in PROTOCOLS:
        return None
    side, namespace = _FIELDS[direction][2], policy["metadata"]["namespace"]
    parts: list[str] = []
    groups: list[PodGroup] = []
    group = None
    if peer is not None and peer.get("ipBlock") is None:
        group = _group(namespace, peer)
    elif peer is not None:
        block = _block(peer["ipBlock"], side)
        if block is None:
            return None
        parts += block
    if port is not None and isinstance(port.get("port"), str):
        own = PodGroup(namespace, "", _selector(policy["spec"].get("podSelector")))
        target = own if direction == "Ingress" else group or PodGroup("", _ANY, _ANY)
        named = target._replace(port=port["port"], protocol=port.get("protocol", "TCP"))
        groups.append(named)
        parts.append(f"ip daddr . ip protocol . th dport @{named.id}")
        if direction == "Egress":
            group = None
    elif port is not None:
        parts.append(_numbers(port))
    if group is not None:
        groups.append(group)
        parts.append(f"ip {side} @{group.id}")
    return AllowRule(" ".join(parts), tuple(groups))


def _group(namespace: str, peer: Object) -> PodGroup:
    pods = _selector(peer.get("podSelector"))
    if peer.get("namespaceSelector") is None:
        return PodGroup(namespace, "", pods)
    return PodGroup("", _selector(peer["namespaceSelector"]), pods)


def _selector(selector: Any) -> str:  # noqa: ANN401 - a label selector, or None
    return msgspec.json.encode(selector or {}, order="sorted").decode()


def _block(block: Object, side: str) -> list[str] | None:
    """Return the conditions for a range of addresses, None if no pod can have one of them."""
    try:
        whole = IPv4Network(block["cidr"], strict=False)
        excepted = [IPv4Network(one, strict=False) for one in block.get("except") or ()]
    except ValueError:
        return None  # IPv6
    return [
        *([f"ip {side} {whole}"] if whole.prefixlen else []),
        *(f"ip {side} != {one}" for one in excepted),
    ]


def _numbers(port: Object) -> str:
    protocol = PROTOCOLS[port.get("protocol", "TCP")]
    if port.get("port") is None:
        return f"ip protocol {protocol}"
    first = int(port["port"])
    last = int(port.get("endPort") or first)
    # nft 1.0.2 rejects a range of one port.
    return f"ip protocol {protocol} th dport {first}" + (f"-{last}" if last != first else "")
