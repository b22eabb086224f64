"""Derives the MTU of tunnels and pods from the node's link, and applies it to running pods."""

from __future__ import annotations

import os
import struct
from contextlib import suppress
from itertools import chain
from pathlib import Path
from typing import TYPE_CHECKING, Final

from decube.agent.network.cni_config import DEFAULT_ROUTES
from decube.cri.simulated.namespaces import entered_network_namespace
from decube.kit.net.ip_families import ip_family_of, is_ipv6
from decube.kit.net.netlink import (
    NETLINK_ROUTE,
    NetlinkClient,
    decode_attributes,
    encode_string_attribute,
    encode_u32_attribute,
)

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from decube.agent.network.desired import ObservedNetwork
    from decube.kube.pod_tunnel import TunnelMode

ETHERNET_MTU: Final = 1500
IPV6_MTU_MIN: Final = 1280
"""The kernel removes IPv6 from a link with less."""
_IPV4_HEADER_BYTES, _IPV6_HEADER_BYTES, _UDP_HEADER_BYTES = 20, 40, 8
_VXLAN_HEADER_BYTES: Final = 8 + 14
"""With the inner Ethernet header."""
_WIREGUARD_HEADER_BYTES: Final = 32

_RTM_NEWLINK, _RTM_GETLINK, _RTM_GETNSID = 16, 18, 90
_IFLA_IFNAME, _IFLA_MTU, _IFLA_LINK, _IFLA_LINK_NETNSID = 3, 4, 5, 37
_NETNSA_NSID, _NETNSA_FD = 1, 3
_LINK: Final = struct.Struct("=4x4s8x")
"""`ifinfomsg` with only the index."""
_NSID_HEADER: Final = bytes(4)


def find_underlay_mtu(address: str, observed: ObservedNetwork) -> int:
    """Return the MTU of the link with the node's IP, or else of the default route; 0 if unknown."""
    default = DEFAULT_ROUTES[ip_family_of(address)]
    holders = [entry.link for entry in observed.addresses if entry.cidr.startswith(f"{address}/")]
    if holders in ([], ["lo"]):  # A router may translate the IP.
        holders = [route.link for route in observed.routes if route.destination == default]
    links = (observed.links.get(name) for name in holders if name != "lo")
    return next((link.mtu for link in links if link is not None), 0)


def tunnel_overhead_bytes(mode: TunnelMode, address: str) -> int:
    """Return the size of the headers that a tunnel from this IP adds to each packet."""
    return (
        (_IPV6_HEADER_BYTES if is_ipv6(address) else _IPV4_HEADER_BYTES)
        + _UDP_HEADER_BYTES
        + (_WIREGUARD_HEADER_BYTES if mode == "wireguard" else _VXLAN_HEADER_BYTES)
    )


def set_pod_interface_mtu(ports: Iterable[str], mtu: int) -> None:
    """Set the MTU on both ends of the pods' veth pairs. Blocks. Raises `OSError`.

    CNI sets it only for new pods, and a bridge silently drops packets above a port's MTU.
    """
    with NetlinkClient(NETLINK_ROUTE) as kernel:
        # By the kernel's id of the pod's namespace: the indexes of the port and of its other end.
        pairs: dict[bytes, tuple[bytes, bytes]] = {}
        for port in ports:
            with suppress(OSError, KeyError):  # The pod is gone, or this is not the port of one.
                name = encode_string_attribute(_IFLA_IFNAME, port)
                (link,) = kernel.request(_RTM_GETLINK, bytes(_LINK.size) + name)
                found = decode_attributes(link, _LINK.size)
                pairs[found[_IFLA_LINK_NETNSID]] = (_LINK.unpack_from(link)[0], found[_IFLA_LINK])
        for path in _list_network_namespaces():
            if not pairs:
                return
            with suppress(OSError), path.open("rb") as namespace:  # Pods and processes end.
                if pair := pairs.pop(_read_netns_id(kernel, namespace.fileno()), None):
                    with entered_network_namespace(f"/proc/self/fd/{namespace.fileno()}"):
                        inside = NetlinkClient(NETLINK_ROUTE)
                    with inside:
                        _set_mtu(inside, pair[1], mtu)
                    _set_mtu(kernel, pair[0], mtu)


def _list_network_namespaces() -> Iterator[Path]:
    """Yield the path of each network namespace that is in `/run/netns` or used by a process."""
    seen = set()
    processes = (Path("/proc", name, "ns/net") for name in os.listdir("/proc") if name.isdecimal())  # noqa: PTH208
    for path in chain(Path("/run/netns").glob("*"), processes):
        try:
            inode = path.stat().st_ino
        except OSError:
            continue
        if inode not in seen:
            seen.add(inode)
            yield path


def _read_netns_id(kernel: NetlinkClient, descriptor: int) -> bytes:
    request = _NSID_HEADER + encode_u32_attribute(_NETNSA_FD, descriptor)
    (response,) = kernel.request(_RTM_GETNSID, request)
    return decode_attributes(response, len(_NSID_HEADER))[_NETNSA_NSID]


def _set_mtu(kernel: NetlinkClient, index: bytes, mtu: int) -> None:
    kernel.request(_RTM_NEWLINK, _LINK.pack(index) + encode_u32_attribute(_IFLA_MTU, mtu))
