"""Extracts from a Node the IPs, pod CIDRs and tunnel annotations needed to reach its pods."""

from __future__ import annotations

import base64
from ipaddress import ip_address
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.kit.net.ip_families import first_of_family, ip_family_of
from decube.kube.metadata import annotations_of, name_of
from decube.kube.nodes import is_node_ready, is_node_unreachable, pod_cidrs_of
from decube.kube.pod_tunnel import TUNNEL_MODE_ANNOTATION, WIREGUARD_KEY_ANNOTATION

if TYPE_CHECKING:
    from decube.kube.api import Node

WIREGUARD_KEY_BYTES: Final = 32


class PeerNode(NamedTuple):
    """A Node's IPs, pod CIDRs and tunnel annotations. IPs and CIDRs are in canonical form."""

    name: str
    addresses: tuple[str, ...]
    """Its `InternalIP`s."""
    pod_cidrs: tuple[str, ...]
    mode: str = ""
    """Its tunnel mode. An agent without one responds to no probes, and has a VXLAN device only
    for nodes outside of its subnets."""
    public_key: bytes = b""
    is_ready: bool = True
    creation_timestamp: str = ""
    is_unreachable: bool = False
    """Whether its `Ready` is Unknown."""

    @property
    def addresses_behind_nat(self) -> tuple[str, ...]:
        """Its own IPs, if it is reached at a public one: those after the first of their family."""
        addresses = self.addresses
        return tuple(ip for ip in addresses if ip != first_of_family(addresses, ip_family_of(ip)))


def parse_peer_node(node: Node) -> PeerNode:
    """Extract the addresses and annotations of a Node. Raises `ValueError`."""
    annotations = annotations_of(node)
    addresses = node.get("status", {}).get("addresses") or ()
    internal = (entry for entry in addresses if entry.get("type") == "InternalIP")
    return PeerNode(
        name_of(node),
        tuple(_parse_ip(entry.get("address", "")) for entry in internal),
        pod_cidrs_of(node),
        annotations.get(TUNNEL_MODE_ANNOTATION, ""),
        _parse_wireguard_public_key(annotations.get(WIREGUARD_KEY_ANNOTATION, "")),
        is_node_ready(node),
        node["metadata"].get("creationTimestamp") or "",
        is_node_unreachable(node),
    )


def _parse_ip(text: str) -> str:
    if "%" in text:  # `ipaddress` accepts any text as the zone of an IPv6 address.
        raise ValueError(f"{text!r} has a zone")
    return str(ip_address(text))


def _parse_wireguard_public_key(text: str) -> bytes:
    """Decode a base64 WireGuard public key. Return empty bytes if it is invalid."""
    try:
        key = base64.b64decode(text, validate=True)
    except ValueError:
        return b""
    return key if len(key) == WIREGUARD_KEY_BYTES else b""
