"""Protects against server-side request forgery (SSRF) through URLs that users choose.

Loopback, link-local and cloud metadata addresses are denied. Private networks are allowed, because
most receivers are there. Callers check the resolved address that they connect to, not the name,
which defeats DNS rebinding.
"""

from __future__ import annotations

from ipaddress import IPv4Address, IPv6Address, IPv6Network, ip_address, ip_network
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Sequence
    from ipaddress import IPv4Network

    AnyAddress = IPv4Address | IPv6Address
    AnyNetwork = IPv4Network | IPv6Network

_DENIED: Final = {
    ip_network(network): reason
    for network, reason in {
        "0.0.0.0/8": "this machine",
        "127.0.0.0/8": "a loopback address",
        "169.254.0.0/16": "a link-local address",
        "192.0.0.0/24": "a special address",
        "224.0.0.0/4": "a multicast address",
        "240.0.0.0/4": "a special address",
        "100.100.100.200/32": "the metadata service of a cloud",
        "168.63.129.16/32": "the metadata service of a cloud",
        "::/127": "this machine",
        "2001::/32": "a special address",
        "fe80::/10": "a link-local address",
        "fec0::/10": "a special address",
        "ff00::/8": "a multicast address",
        "fd00:ec2::/32": "the metadata service of a cloud",
        "fd20:ce::254/128": "the metadata service of a cloud",
        "fd00:c1::a9fe:a9fe/128": "the metadata service of a cloud",
        "fd00:42::42/128": "the metadata service of a cloud",
        "fd00:a9fe:a9fe::1/128": "the metadata service of a cloud",
    }.items()
}
_EMBEDDING: Final = {
    IPv6Network("::/96"): 0,
    IPv6Network("::ffff:0:0/96"): 0,
    IPv6Network("::ffff:0:0:0/96"): 0,
    IPv6Network("64:ff9b::/96"): 0,
    IPv6Network("64:ff9b:1::/48"): 0,
    IPv6Network("2002::/16"): 80,
}
"""IPv6 networks that embed an IPv4 address, and the number of bits after it."""
_IPV4_MASK: Final = 0xFFFFFFFF


def denial_reason(address: AnyAddress, allowed: Sequence[AnyNetwork] = ()) -> str:
    """Return why an address is denied, or "" if it is not. `allowed` networks are exempt."""
    for candidate in _with_embedded_ipv4(address):
        if any(candidate in network for network in allowed):
            return ""
        for network, reason in _DENIED.items():
            if candidate in network:
                return reason
    return ""


def read_address(text: str) -> AnyAddress:
    """Parse an IP address from the resolver, dropping an IPv6 zone such as `%eth0`."""
    return ip_address(text.partition("%")[0])


def _with_embedded_ipv4(address: AnyAddress) -> list[AnyAddress]:
    """Return the address and any IPv4 address that it embeds."""
    addresses: list[AnyAddress] = [address]
    if isinstance(address, IPv6Address):
        addresses += [
            IPv4Address(int(address) >> bits & _IPV4_MASK)
            for network, bits in _EMBEDDING.items()
            if address in network and int(address) > 1
        ]
    return addresses
