"""Translates the ingress and egress rules of a NetworkPolicy into nftables expressions.

No string from a policy reaches an expression: only numbers, parsed CIDRs and hashed set names do.
"""

from __future__ import annotations

from ipaddress import ip_network
from typing import TYPE_CHECKING, Final, NamedTuple

import msgspec

from decube.kit.net.ip_families import IP_FAMILIES, ip_family_of
from decube.kube.nftables_syntax import NFTABLES_SYNTAX
from decube.kube.policies.protocol import PeerPodSelector
from decube.kube.protocols import PROTOCOLS

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.kit.net.ip_families import IpFamily
    from decube.kube.api import (
        IPBlock,
        LabelSelector,
        NetworkPolicy,
        NetworkPolicyPeer,
        NetworkPolicyPort,
    )

_PEER_ADDRESS: Final = {"Ingress": "saddr", "Egress": "daddr"}
_ALL_PODS: Final = PeerPodSelector("", "{}", "{}")


class NftablesAllowRule(NamedTuple):
    """An nftables expression for connections that a NetworkPolicy allows. Empty matches all."""

    expression: str
    groups: tuple[PeerPodSelector, ...]


def build_nftables_allow_rules(
    policy: NetworkPolicy, direction: str, family: IpFamily
) -> Iterator[NftablesAllowRule]:
    """Yield an nftables rule for each peer and port of a NetworkPolicy's ingress or egress."""
    spec = policy["spec"]
    if direction == "Ingress":
        rules = [(rule.get("from"), rule.get("ports")) for rule in spec.get("ingress") or ()]
    else:
        rules = [(rule.get("to"), rule.get("ports")) for rule in spec.get("egress") or ()]
    for peers, ports in rules:
        for peer in peers or (None,):
            for port in ports or (None,):
                if (rule := _build_allow_rule(policy, direction, family, peer, port)) is not None:
                    yield rule


def peer_pod_selectors(policy: NetworkPolicy) -> frozenset[PeerPodSelector]:
    """Return the pod selectors of the peers in a NetworkPolicy's rules."""
    rules = (
        rule
        for direction in _PEER_ADDRESS
        for family in IP_FAMILIES
        for rule in build_nftables_allow_rules(policy, direction, family)
    )
    return frozenset(group for rule in rules for group in rule.groups)


def _build_allow_rule(
    policy: NetworkPolicy,
    direction: str,
    family: IpFamily,
    peer: NetworkPolicyPeer | None,
    port: NetworkPolicyPort | None,
) -> NftablesAllowRule | None:
    """Return the nftables rule that allows one peer and port of a NetworkPolicy.

    Returns None if no traffic can match, for example for an `ipBlock` of another IP family.
    """
    if port is not None and port.get("protocol", "TCP") not in PROTOCOLS:
        return None
    syntax, namespace = NFTABLES_SYNTAX[family], policy["metadata"]["namespace"]
    peer_address = f"{syntax.ip} {_PEER_ADDRESS[direction]}"
    matches: list[str] = []
    groups: list[PeerPodSelector] = []
    peer_group = None
    if peer is not None and peer.get("ipBlock") is None:
        peer_group = _pod_selector_of_peer(namespace, peer)
    elif peer is not None:
        block_matches = _ip_block_match_expressions(peer["ipBlock"], family, peer_address)
        if block_matches is None:
            return None
        matches += block_matches
    if port is not None and isinstance(port_name := port.get("port"), str):
        # A named port is resolved on the pods that receive the connection.
        selected = PeerPodSelector(
            namespace, "", _selector_to_json(policy["spec"].get("podSelector"))
        )
        destination = selected if direction == "Ingress" else peer_group or _ALL_PODS
        port_group = destination._replace(port=port_name, protocol=port.get("protocol", "TCP"))
        groups.append(port_group)
        matches.append(f"{syntax.destination_expression} @{port_group.nftables_set_name}")
        if direction == "Egress":
            peer_group = None
    elif port is not None:
        matches.append(_port_match_expression(port, syntax.protocol))
    if peer_group is not None:
        groups.append(peer_group)
        matches.append(f"{peer_address} @{peer_group.nftables_set_name}")
    return NftablesAllowRule(" ".join(matches), tuple(groups))


def _pod_selector_of_peer(namespace: str, peer: NetworkPolicyPeer) -> PeerPodSelector:
    pod_selector = _selector_to_json(peer.get("podSelector"))
    if peer.get("namespaceSelector") is None:
        return PeerPodSelector(namespace, "", pod_selector)
    return PeerPodSelector("", _selector_to_json(peer["namespaceSelector"]), pod_selector)


def _selector_to_json(selector: LabelSelector | None) -> str:
    return msgspec.json.encode(selector or {}, order="sorted").decode()


def _ip_block_match_expressions(
    block: IPBlock, family: IpFamily, peer_address: str
) -> list[str] | None:
    """Return the nftables matches for an `ipBlock`; None if invalid or of another IP family."""
    try:
        network = ip_network(block["cidr"], strict=False)
        exceptions = [ip_network(cidr, strict=False) for cidr in block.get("except") or ()]
    except ValueError:
        return None
    texts = [str(cidr) for cidr in (network, *exceptions)]
    if any(ip_family_of(text) != family or "%" in text for text in texts):  # % starts a zone
        return None
    return [
        *([f"{peer_address} {network}"] if network.prefixlen else []),
        *(f"{peer_address} != {exception}" for exception in exceptions),
    ]


def _port_match_expression(port: NetworkPolicyPort, protocol_field: str) -> str:
    protocol = PROTOCOLS[port.get("protocol", "TCP")]
    if port.get("port") is None:
        return f"{protocol_field} {protocol}"
    first = int(port["port"])
    last = int(port.get("endPort") or first)
    # nft 1.0.2 rejects a range of one port.
    return f"{protocol_field} {protocol} th dport {first}" + (f"-{last}" if last != first else "")
