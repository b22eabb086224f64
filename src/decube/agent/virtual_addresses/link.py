"""Puts virtual addresses on the machine's interfaces, and announces them. Raises `OSError`."""

from __future__ import annotations

import errno
import fcntl
import socket
import struct
from ipaddress import ip_address, ip_interface
from typing import TYPE_CHECKING, Final

from decube.agent.network import rtnetlink
from decube.agent.network.desired import Address
from decube.agent.node_addresses import OWN_INTERFACE_PREFIX
from decube.kit.net.ip_families import IPV6, ip_family_of
from decube.kit.net.local_addresses import virtual_addresses
from decube.kit.net.netlink import NETLINK_ROUTE, NetlinkClient

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

_SIOCGIFFLAGS: Final = 0x8913
_IFF_RUNNING, _IFF_NOARP, _IFF_LOOPBACK = 0x40, 0x80, 0x8
_ETH_P_ARP, _ETH_P_IP, _ARPHRD_ETHER, _ARP_REQUEST = 0x0806, 0x0800, 1, 1
_MAC_BYTES: Final = 6
_NEIGHBOUR_ADVERTISEMENT, _OVERRIDE, _TARGET_LINK_ADDRESS = 136, 0x20, 2


def find_interfaces(ips: Iterable[str]) -> dict[str, str]:
    """Return the connected interface on whose network each IP is, if there is one."""
    networks = [
        (network, address.link)
        for address in rtnetlink.read_host_addresses()
        if (network := ip_interface(address.cidr).network).num_addresses > 1
        and not address.link.startswith(OWN_INTERFACE_PREFIX)
        and _is_connected(address.link)
    ]
    networks.sort(key=lambda entry: entry[0].prefixlen)  # The most specific one comes last.
    parsed = {ip: ip_address(ip) for ip in ips}
    return {ip: link for network, link in networks for ip in parsed if parsed[ip] in network}


def hold(ip: str, interface: str, lifetime_s: int) -> None:
    """Add an address that the kernel removes after its lifetime, or renew that."""
    with NetlinkClient(NETLINK_ROUTE) as kernel:
        rtnetlink.upsert_virtual_address(kernel, _host_address(ip, interface), lifetime_s)


def hold_until(ip: str, interface: str, deadline_s: float, now_s: Callable[[], float]) -> float:
    """Hold an address for the whole seconds before a deadline, and return when it expires.

    The kernel counts from the system call, so the lifetime is corrected if that came late.
    """
    while (lifetime_s := int(deadline_s - (started_s := now_s()))) >= 1:
        hold(ip, interface, lifetime_s)
        if now_s() + lifetime_s <= deadline_s:
            return started_s + lifetime_s
    drop(ip, interface)
    return started_s


def drop(ip: str, interface: str) -> None:
    """Remove an address, unless it or its interface is gone."""
    if interface not in dict(socket.if_nameindex()).values():
        return
    try:
        with NetlinkClient(NETLINK_ROUTE) as kernel:
            rtnetlink.delete_netlink_object(kernel, _host_address(ip, interface))
    except OSError as error:
        if error.errno != errno.EADDRNOTAVAIL:
            raise


def drop_everywhere(ips: set[str]) -> None:
    """Remove virtual addresses from whichever interfaces have them."""
    if ips and (present := ips & virtual_addresses()):
        for address in rtnetlink.read_host_addresses():
            if (ip := address.cidr.partition("/")[0]) in present:
                drop(ip, address.link)


def announce(ip: str, interface: str) -> None:
    """Update neighbours' caches by gratuitous ARP (RFC 5227) or an advertisement (RFC 4861)."""
    packed = ip_address(ip).packed
    with socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK) as link:
        link.bind((interface, 0))
        mac = link.getsockname()[4]
        if ip_family_of(ip) != IPV6:
            header = struct.pack("!HHBBH", _ARPHRD_ETHER, _ETH_P_IP, _MAC_BYTES, 4, _ARP_REQUEST)
            packet = header + mac + packed + bytes(_MAC_BYTES) + packed
            link.sendto(packet, (interface, _ETH_P_ARP, 0, 0, b"\xff" * _MAC_BYTES))
            return
    raw = socket.SOCK_RAW | socket.SOCK_NONBLOCK
    with socket.socket(socket.AF_INET6, raw, socket.IPPROTO_ICMPV6) as icmp:
        icmp.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_MULTICAST_HOPS, 255)
        icmp.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_MULTICAST_LOOP, 0)
        icmp.bind((ip, 0))
        header = struct.pack("!BxxxBxxx", _NEIGHBOUR_ADVERTISEMENT, _OVERRIDE)
        packet = header + packed + bytes([_TARGET_LINK_ADDRESS, 1]) + mac
        icmp.sendto(packet, ("ff02::1", 0, 0, socket.if_nametoindex(interface)))


def _host_address(ip: str, interface: str) -> Address:
    """Without a network of its own, an address is not the source of any route."""
    return Address(interface, str(ip_interface(ip)))


def _is_connected(interface: str) -> bool:
    try:
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as probe:
            request = struct.pack("16s24x", interface.encode())
            (flags,) = struct.unpack_from("H", fcntl.ioctl(probe, _SIOCGIFFLAGS, request), 16)
    except OSError:
        return False
    return bool(flags & (_IFF_RUNNING | _IFF_NOARP | _IFF_LOOPBACK) == _IFF_RUNNING)
