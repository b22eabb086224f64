"""Reads and changes the links, addresses, routes and neighbours of the host, as `ip` does.

See rtnetlink(7). Constants have their names from the kernel's headers. All functions block, and
raise `OSError`.
"""

from __future__ import annotations

import socket
import struct
import sys
from typing import TYPE_CHECKING, Final

from decube.agent.network.desired import (
    Address,
    FdbEntry,
    Link,
    Neighbour,
    ObservedNetwork,
    Route,
    VxlanConfig,
)
from decube.kit.net.ip_families import IPV6, ip_family_of, socket_family_of
from decube.kit.net.local_addresses import VIRTUAL_ADDRESS_LABEL
from decube.kit.net.netlink import (
    NETLINK_ROUTE,
    NLM_F_CREATE,
    NLM_F_EXCL,
    NLM_F_REPLACE,
    NetlinkClient,
    decode_attributes,
    decode_string,
    encode_attribute,
    encode_nested_attribute,
    encode_string_attribute,
    encode_u32_attribute,
)

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from decube.kit.net.netlink import NetlinkMessage

NOTIFICATION_GROUPS: Final = (1, 3, 5, 7, 9, 11)
"""`RTNLGRP_LINK`, `_NEIGH`, and `_IFADDR` and `_ROUTE` of both families."""

_RTM_NEWLINK, _RTM_DELLINK, _RTM_GETLINK = 16, 17, 18
_RTM_NEWADDR, _RTM_DELADDR, _RTM_GETADDR = 20, 21, 22
_RTM_NEWROUTE, _RTM_DELROUTE, _RTM_GETROUTE = 24, 25, 26
_RTM_NEWNEIGH, _RTM_DELNEIGH, _RTM_GETNEIGH = 28, 29, 30

_LINK: Final = struct.Struct("=BxHiII")
"""`ifinfomsg`: family, device type, index, flags, and the mask of the flags to change."""
_IFLA_ADDRESS, _IFLA_IFNAME, _IFLA_MTU, _IFLA_MASTER = 1, 3, 4, 10
_IFLA_LINKINFO, _IFLA_IFALIAS = 18, 20
_IFLA_INFO_KIND, _IFLA_INFO_DATA, _IFLA_INFO_SLAVE_KIND, _IFLA_INFO_SLAVE_DATA = 1, 2, 4, 5
_IFLA_VXLAN_ID, _IFLA_VXLAN_LOCAL, _IFLA_VXLAN_LEARNING = 1, 4, 7
_IFLA_VXLAN_PORT, _IFLA_VXLAN_LOCAL6, _IFLA_VXLAN_UDP_CSUM = 15, 17, 18
_IFLA_BRPORT_MODE, _IFF_UP = 4, 1

_ADDRESS: Final = struct.Struct("=BBBBi")
"""`ifaddrmsg`: family, prefix length, flags, scope and link."""
_IFA_ADDRESS, _IFA_LOCAL, _IFA_LABEL, _IFA_CACHEINFO, _IFA_F_NODAD = 1, 2, 3, 6, 2

_ROUTE: Final = struct.Struct("=BBHBBBBI")
"""`rtmsg`: family, prefix length, source length with TOS, table, protocol, scope, type, flags."""
_RTA_DST, _RTA_OIF, _RTA_GATEWAY, _RTA_PRIORITY = 1, 4, 5, 6
_RTA_PREFSRC, _RTA_METRICS, _RTA_VIA, _RTAX_MTU = 7, 8, 18, 2
_RT_SCOPE_UNIVERSE, _RT_SCOPE_LINK, _RT_SCOPE_NOWHERE = 0, 253, 255
_RT_TABLE_MAIN, _RTN_UNSPEC, _RTN_UNICAST, _RTN_UNREACHABLE = 254, 0, 1, 7
_RTNH_F_ONLINK, _RTM_F_CLONED = 0x4, 0x200

_NEIGHBOUR: Final = struct.Struct("=BxxxiHBx")
"""`ndmsg`: family, link, state and flags."""
_NDA_DST, _NDA_LLADDR, _NUD_PERMANENT, _NTF_SELF, _AF_BRIDGE = 1, 2, 0x80, 0x2, 7

_IP_BYTES: Final[dict[int, int]] = {socket.AF_INET: 4, socket.AF_INET6: 16}


def read_host_network() -> ObservedNetwork:
    """Return the links, addresses, main routes, permanent neighbours and VXLAN FDB entries."""
    with NetlinkClient(NETLINK_ROUTE) as kernel:
        by_index = {
            _LINK.unpack_from(payload)[2]: payload
            for payload in kernel.dump(_RTM_GETLINK, bytes(_LINK.size))
        }
        attributes = {i: decode_attributes(payload, _LINK.size) for i, payload in by_index.items()}
        names = {index: decode_string(found[_IFLA_IFNAME]) for index, found in attributes.items()}
        links = {names[i]: _decode_link(by_index[i], attributes[i], names) for i in names}
        has_vxlan = any(link.vxlan for link in links.values())
        return ObservedNetwork(
            links=links,
            addresses=tuple(_read_addresses(kernel, names)),
            routes=tuple(_read_routes(kernel, names)),
            neighbours=tuple(Neighbour(*entry) for entry in _read_neighbours(kernel, 0, names)),
            fdb_entries=tuple(
                FdbEntry(link, mac, ip)
                for link, ip, mac in (
                    _read_neighbours(kernel, _AF_BRIDGE, names) if has_vxlan else ()
                )
            ),
        )


def read_host_addresses() -> list[Address]:
    """Return the addresses of all links."""
    with NetlinkClient(NETLINK_ROUTE) as kernel:
        return list(_read_addresses(kernel, dict(socket.if_nameindex())))


def upsert_virtual_address(kernel: NetlinkClient, address: Address, lifetime_s: int) -> None:
    """Add or renew an address with `valid_lft`, and the marks that `local_addresses` looks for.

    `preferred_lft` is 0, so that IPv6 does not choose it as a source.
    """
    payload = _encode_address(address)
    payload += encode_attribute(_IFA_CACHEINFO, struct.pack("=IIII", 0, lifetime_s, 0, 0))
    payload += encode_string_attribute(_IFA_LABEL, VIRTUAL_ADDRESS_LABEL)
    kernel.request(_RTM_NEWADDR, payload, NLM_F_CREATE | NLM_F_REPLACE)


def parse_neighbour_event_ifindex(notification: NetlinkMessage) -> int | None:
    """Return the interface index in a neighbour or FDB notification, None for other messages."""
    if notification.type not in (_RTM_NEWNEIGH, _RTM_DELNEIGH, _RTM_GETNEIGH):
        return None
    return int(_NEIGHBOUR.unpack_from(notification.payload)[1])


def create_link(kernel: NetlinkClient, link: Link) -> None:
    """Create a link, like `ip link add`."""
    info = [encode_string_attribute(_IFLA_INFO_KIND, link.kind)]
    if link.vxlan:
        info.append(_encode_vxlan(link.vxlan))
    payload = _encode_link(link) + encode_nested_attribute(_IFLA_LINKINFO, *info)
    kernel.request(_RTM_NEWLINK, payload, NLM_F_CREATE | NLM_F_EXCL)


def upsert_netlink_object(
    kernel: NetlinkClient, target: Link | Address | Route | Neighbour | FdbEntry
) -> None:
    """Update a link like `ip link set`, or add or replace an address, route or neighbour."""
    flags = NLM_F_CREATE | NLM_F_REPLACE
    if isinstance(target, Link):
        _update_link(kernel, target)
    elif isinstance(target, Address):
        kernel.request(_RTM_NEWADDR, _encode_address(target), flags)
    elif isinstance(target, Route):
        scope = _RT_SCOPE_UNIVERSE if target.gateway else _RT_SCOPE_LINK
        route_type = _RTN_UNREACHABLE if target.is_unreachable else _RTN_UNICAST
        kernel.request(_RTM_NEWROUTE, _encode_route(target, scope, route_type), flags)
    else:
        kernel.request(_RTM_NEWNEIGH, _encode_neighbour(target), flags)


def delete_netlink_object(
    kernel: NetlinkClient, target: Link | Address | Route | Neighbour | FdbEntry
) -> None:
    """Delete an interface, address, route, neighbour or FDB entry of the host."""
    if isinstance(target, Link):
        name = encode_string_attribute(_IFLA_IFNAME, target.name)
        kernel.request(_RTM_DELLINK, bytes(_LINK.size) + name)
    elif isinstance(target, Address):
        kernel.request(_RTM_DELADDR, _encode_address(target))
    elif isinstance(target, Route):
        kernel.request(_RTM_DELROUTE, _encode_route(target, _RT_SCOPE_NOWHERE, _RTN_UNSPEC))
    else:
        kernel.request(_RTM_DELNEIGH, _encode_neighbour(target))


def _decode_link(payload: bytes, attributes: Mapping[int, bytes], names: Mapping[int, str]) -> Link:
    _, _, index, flags, _ = _LINK.unpack_from(payload)
    info = decode_attributes(attributes.get(_IFLA_LINKINFO, b""))
    kind = decode_string(info.get(_IFLA_INFO_KIND, b""))
    is_bridge_port = decode_string(info.get(_IFLA_INFO_SLAVE_KIND, b"")) == "bridge"
    port = decode_attributes(info.get(_IFLA_INFO_SLAVE_DATA, b"")) if is_bridge_port else {}
    return Link(
        names[index],
        kind,
        mac=attributes.get(_IFLA_ADDRESS, b"").hex(":"),
        mtu=_decode_int_attribute(attributes, _IFLA_MTU),
        vxlan=_decode_vxlan(info.get(_IFLA_INFO_DATA, b"")) if kind == "vxlan" else None,
        is_up=bool(flags & _IFF_UP),
        master=names.get(_decode_int_attribute(attributes, _IFLA_MASTER), ""),
        is_hairpin=bool(_decode_int_attribute(port, _IFLA_BRPORT_MODE)),
        alias=decode_string(attributes.get(_IFLA_IFALIAS, b"")),
    )


def _decode_vxlan(data: bytes) -> VxlanConfig:
    attributes = decode_attributes(data)
    return VxlanConfig(
        _decode_int_attribute(attributes, _IFLA_VXLAN_ID),
        int.from_bytes(attributes.get(_IFLA_VXLAN_PORT, b""), "big"),
        _decode_ip(attributes.get(_IFLA_VXLAN_LOCAL) or attributes.get(_IFLA_VXLAN_LOCAL6)),
        is_learning=bool(_decode_int_attribute(attributes, _IFLA_VXLAN_LEARNING)),
        has_checksums=bool(_decode_int_attribute(attributes, _IFLA_VXLAN_UDP_CSUM)),
    )


def _read_addresses(kernel: NetlinkClient, names: Mapping[int, str]) -> Iterator[Address]:
    for payload in kernel.dump(_RTM_GETADDR, bytes(_ADDRESS.size)):
        family, prefix_length, _, _, index = _ADDRESS.unpack_from(payload)
        if family in _IP_BYTES and index in names:
            attributes = decode_attributes(payload, _ADDRESS.size)
            peer = _decode_ip(attributes.get(_IFA_ADDRESS))
            ip = _decode_ip(attributes.get(_IFA_LOCAL)) or peer
            yield Address(names[index], f"{ip}/{prefix_length}", "" if peer == ip else peer)


def _read_routes(kernel: NetlinkClient, names: Mapping[int, str]) -> Iterator[Route]:
    for payload in kernel.dump(_RTM_GETROUTE, bytes(_ROUTE.size)):
        family, prefix_length, selector, table, protocol, _, kind, flags = _ROUTE.unpack_from(
            payload
        )
        if table != _RT_TABLE_MAIN or family not in _IP_BYTES or selector or flags & _RTM_F_CLONED:
            continue
        attributes = decode_attributes(payload, _ROUTE.size)
        destination = _decode_ip(attributes.get(_RTA_DST) or bytes(_IP_BYTES[family]))
        yield Route(
            f"{destination}/{prefix_length}",
            link=names.get(_decode_int_attribute(attributes, _RTA_OIF), ""),
            gateway=_decode_ip(attributes.get(_RTA_GATEWAY) or attributes.get(_RTA_VIA, b"")[2:]),
            is_onlink=bool(flags & _RTNH_F_ONLINK),
            source=_decode_ip(attributes.get(_RTA_PREFSRC)),
            mtu=_decode_int_attribute(
                decode_attributes(attributes.get(_RTA_METRICS, b"")), _RTAX_MTU
            ),
            is_unreachable=kind == _RTN_UNREACHABLE,
            protocol=protocol,
            metric=_decode_int_attribute(attributes, _RTA_PRIORITY),
        )


def _read_neighbours(
    kernel: NetlinkClient, family: int, names: Mapping[int, str]
) -> Iterator[tuple[str, str, str]]:
    """Yield the interface, IP and MAC of each permanent ARP, NDP or FDB entry that has an IP."""
    for payload in kernel.dump(_RTM_GETNEIGH, _NEIGHBOUR.pack(family, 0, 0, 0)):
        _, index, state, _ = _NEIGHBOUR.unpack_from(payload)
        if state & _NUD_PERMANENT and index in names:
            attributes = decode_attributes(payload, _NEIGHBOUR.size)
            if ip := _decode_ip(attributes.get(_NDA_DST)):
                yield names[index], ip, attributes.get(_NDA_LLADDR, b"").hex(":")


def _decode_int_attribute(attributes: Mapping[int, bytes], attribute_type: int) -> int:
    return int.from_bytes(attributes.get(attribute_type, b""), sys.byteorder)


def _decode_ip(packed: bytes | None) -> str:
    for family, length in _IP_BYTES.items():
        if packed and len(packed) == length:
            return socket.inet_ntop(family, packed)
    return ""


def _update_link(kernel: NetlinkClient, link: Link) -> None:
    master = socket.if_nametoindex(link.master) if link.master else 0
    kernel.request(_RTM_NEWLINK, _encode_link(link) + encode_u32_attribute(_IFLA_MASTER, master))
    if link.master:  # The kernel accepts the options of a port only once the link is one.
        hairpin = encode_attribute(_IFLA_BRPORT_MODE, bytes([link.is_hairpin]))
        info = encode_nested_attribute(
            _IFLA_LINKINFO, encode_nested_attribute(_IFLA_INFO_SLAVE_DATA, hairpin)
        )
        name = encode_string_attribute(_IFLA_IFNAME, link.name)
        kernel.request(_RTM_NEWLINK, bytes(_LINK.size) + name + info)


def _encode_link(link: Link) -> bytes:
    payload = _LINK.pack(0, 0, 0, _IFF_UP if link.is_up else 0, _IFF_UP)
    payload += encode_string_attribute(_IFLA_IFNAME, link.name)
    if link.mac:
        payload += _encode_mac_attribute(_IFLA_ADDRESS, link.mac)
    if link.mtu:
        payload += encode_u32_attribute(_IFLA_MTU, link.mtu)
    if link.alias:
        payload += encode_attribute(_IFLA_IFALIAS, link.alias.encode())
    return payload


def _encode_vxlan(vxlan: VxlanConfig) -> bytes:
    local = _IFLA_VXLAN_LOCAL6 if ip_family_of(vxlan.local_ip) == IPV6 else _IFLA_VXLAN_LOCAL
    return encode_nested_attribute(
        _IFLA_INFO_DATA,
        encode_u32_attribute(_IFLA_VXLAN_ID, vxlan.vni),
        encode_attribute(_IFLA_VXLAN_PORT, vxlan.port.to_bytes(2, "big")),
        encode_attribute(_IFLA_VXLAN_LEARNING, bytes([vxlan.is_learning])),
        encode_attribute(_IFLA_VXLAN_UDP_CSUM, bytes([vxlan.has_checksums])),
        _encode_ip_attribute(local, vxlan.local_ip) if vxlan.local_ip else b"",
    )


def _encode_address(address: Address) -> bytes:
    ip, _, prefix_length = address.cidr.partition("/")
    # Duplicate address detection would make an IPv6 address unusable for a second or two.
    flags = _IFA_F_NODAD if ip_family_of(ip) == IPV6 else 0
    index = socket.if_nametoindex(address.link)
    header = _ADDRESS.pack(
        socket_family_of(ip), int(prefix_length), flags, _RT_SCOPE_UNIVERSE, index
    )
    peer = address.peer or ip
    return header + _encode_ip_attribute(_IFA_LOCAL, ip) + _encode_ip_attribute(_IFA_ADDRESS, peer)


def _encode_route(route: Route, scope: int, route_type: int) -> bytes:
    ip, _, prefix_length = route.destination.partition("/")
    family, flags = socket_family_of(ip), _RTNH_F_ONLINK if route.is_onlink else 0
    payload = _ROUTE.pack(
        family, int(prefix_length), 0, _RT_TABLE_MAIN, route.protocol, scope, route_type, flags
    )
    payload += _encode_ip_attribute(_RTA_DST, ip)
    if route.link:
        payload += encode_u32_attribute(_RTA_OIF, socket.if_nametoindex(route.link))
    if route.gateway and socket_family_of(route.gateway) == family:
        payload += _encode_ip_attribute(_RTA_GATEWAY, route.gateway)
    elif route.gateway:
        via = struct.pack("=H", socket_family_of(route.gateway)) + _pack_ip(route.gateway)
        payload += encode_attribute(_RTA_VIA, via)
    if route.source:
        payload += _encode_ip_attribute(_RTA_PREFSRC, route.source)
    if route.mtu:
        payload += encode_nested_attribute(_RTA_METRICS, encode_u32_attribute(_RTAX_MTU, route.mtu))
    if route.metric:
        payload += encode_u32_attribute(_RTA_PRIORITY, route.metric)
    return payload


def _encode_neighbour(entry: Neighbour | FdbEntry) -> bytes:
    family: int
    if isinstance(entry, Neighbour):
        ip, family, flags = entry.ip, socket_family_of(entry.ip), 0
    else:
        ip, family, flags = entry.remote_ip, _AF_BRIDGE, _NTF_SELF
    return (
        _NEIGHBOUR.pack(family, socket.if_nametoindex(entry.link), _NUD_PERMANENT, flags)
        + _encode_ip_attribute(_NDA_DST, ip)
        + _encode_mac_attribute(_NDA_LLADDR, entry.mac)
    )


def _encode_ip_attribute(attribute_type: int, ip: str) -> bytes:
    return encode_attribute(attribute_type, _pack_ip(ip))


def _encode_mac_attribute(attribute_type: int, mac: str) -> bytes:
    return encode_attribute(attribute_type, bytes.fromhex(mac.replace(":", "")))


def _pack_ip(ip: str) -> bytes:
    return socket.inet_pton(socket_family_of(ip), ip)
