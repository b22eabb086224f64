"""Configures the WireGuard device over generic netlink, as `wg syncconf` does.

The private key is never written to a file: it lives in the kernel, where a restarted agent finds
it, and each boot has a new one. Constants have their names from `linux/wireguard.h`.
"""

from __future__ import annotations

import os
import socket
import struct
from ipaddress import ip_address, ip_network
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.agent.network.paths.peers import WIREGUARD_KEY_BYTES
from decube.agent.network.paths.plan import WIREGUARD_LINK, WireGuardPeer
from decube.kit.net.ip_families import is_ipv6, socket_family_of
from decube.kit.net.netlink import (
    NETLINK_GENERIC,
    NetlinkClient,
    decode_attribute_list,
    decode_attributes,
    encode_attribute,
    encode_nested_attribute,
    encode_string_attribute,
    encode_u32_attribute,
)
from decube.kube.pod_tunnel import WIREGUARD_PORT

if TYPE_CHECKING:
    from collections.abc import Mapping

_HEADER: Final = struct.Struct("=BBxx")
"""`genlmsghdr`: command and version."""
_U16: Final = struct.Struct("=H")
_GENL_ID_CTRL, _CTRL_CMD_GETFAMILY, _CTRL_ATTR_FAMILY_ID, _CTRL_ATTR_FAMILY_NAME = 16, 3, 1, 2
_WG_CMD_GET_DEVICE, _WG_CMD_SET_DEVICE = 0, 1
_WGDEVICE_A_IFNAME, _WGDEVICE_A_PRIVATE_KEY, _WGDEVICE_A_PUBLIC_KEY = 2, 3, 4
_WGDEVICE_A_LISTEN_PORT, _WGDEVICE_A_PEERS = 6, 8
_WGPEER_A_PUBLIC_KEY, _WGPEER_A_FLAGS, _WGPEER_A_ENDPOINT, _WGPEER_A_ALLOWEDIPS = 1, 3, 4, 9
_WGPEER_F_REMOVE_ME, _WGPEER_F_REPLACE_ALLOWEDIPS = 1, 2
_WGALLOWEDIP_A_FAMILY, _WGALLOWEDIP_A_IPADDR, _WGALLOWEDIP_A_CIDR_MASK = 1, 2, 3


class _WireGuardDeviceConfig(NamedTuple):
    """The WireGuard device's keys (empty until set), port and peers, as read from the kernel."""

    private_key: bytes
    public_key: bytes
    port: int
    peers: dict[bytes, WireGuardPeer]


class WireGuardDevice:
    """Keeps the WireGuard device's key, port and peers configured, also after it is recreated."""

    def __init__(self) -> None:
        self.public_key = b""
        """Empty until the device has been configured."""
        self._private_key = b""

    def sync(self, peers: Mapping[bytes, WireGuardPeer]) -> None:
        """Update the WireGuard device's key, port and peers. Blocks. Raises `OSError`."""
        with NetlinkClient(NETLINK_GENERIC) as kernel:
            family = _resolve_netlink_family_id(kernel)
            device = _read_device(kernel, family)
            key = self._private_key or device.private_key or os.urandom(WIREGUARD_KEY_BYTES)
            if (device.private_key, device.port) != (key, WIREGUARD_PORT):
                _configure_wireguard_device(
                    kernel,
                    family,
                    encode_attribute(_WGDEVICE_A_PRIVATE_KEY, key)
                    + encode_attribute(_WGDEVICE_A_LISTEN_PORT, _U16.pack(WIREGUARD_PORT)),
                )
                device = _read_device(kernel, family)
            self._private_key, self.public_key = device.private_key, device.public_key
            for public_key in (*(device.peers.keys() - peers.keys()), *peers):
                if (peer := peers.get(public_key)) != device.peers.get(public_key):
                    _configure_wireguard_device(
                        kernel, family, _encode_peer_update_or_removal(public_key, peer)
                    )


def _resolve_netlink_family_id(kernel: NetlinkClient) -> int:
    name = encode_string_attribute(_CTRL_ATTR_FAMILY_NAME, "wireguard")
    (response,) = kernel.request(_GENL_ID_CTRL, _HEADER.pack(_CTRL_CMD_GETFAMILY, 1) + name)
    return int(_U16.unpack(decode_attributes(response, _HEADER.size)[_CTRL_ATTR_FAMILY_ID])[0])


def _encode_wireguard_command(command: int) -> bytes:
    return _HEADER.pack(command, 1) + encode_string_attribute(_WGDEVICE_A_IFNAME, WIREGUARD_LINK)


def _configure_wireguard_device(kernel: NetlinkClient, family: int, attributes: bytes) -> None:
    kernel.request(family, _encode_wireguard_command(_WG_CMD_SET_DEVICE) + attributes)


def _read_device(kernel: NetlinkClient, family: int) -> _WireGuardDeviceConfig:
    device: dict[int, bytes] = {}
    peers: dict[bytes, WireGuardPeer] = {}
    for payload in kernel.dump(family, _encode_wireguard_command(_WG_CMD_GET_DEVICE)):
        attributes = decode_attributes(payload, _HEADER.size)
        device = device or attributes
        for entry in decode_attribute_list(attributes.get(_WGDEVICE_A_PEERS, b"")):
            fields = decode_attributes(entry)
            key, peer = fields[_WGPEER_A_PUBLIC_KEY], _decode_peer(fields)
            if first := peers.get(key):  # Its allowed IPs continue from the previous message.
                peer = first._replace(allowed_cidrs=first.allowed_cidrs | peer.allowed_cidrs)
            peers[key] = peer
    return _WireGuardDeviceConfig(
        device.get(_WGDEVICE_A_PRIVATE_KEY, b""),
        device.get(_WGDEVICE_A_PUBLIC_KEY, b""),
        _U16.unpack(device[_WGDEVICE_A_LISTEN_PORT])[0],
        peers,
    )


def _decode_peer(fields: Mapping[int, bytes]) -> WireGuardPeer:
    entries = map(decode_attributes, decode_attribute_list(fields.get(_WGPEER_A_ALLOWEDIPS, b"")))
    cidrs = frozenset(
        f"{ip_address(entry[_WGALLOWEDIP_A_IPADDR])}/{entry[_WGALLOWEDIP_A_CIDR_MASK][0]}"
        for entry in entries
    )
    if not (endpoint := fields.get(_WGPEER_A_ENDPOINT)):
        return WireGuardPeer("", 0, cidrs)
    packed = endpoint[4:8] if _U16.unpack_from(endpoint)[0] == socket.AF_INET else endpoint[8:24]
    return WireGuardPeer(str(ip_address(packed)), int.from_bytes(endpoint[2:4], "big"), cidrs)


def _encode_peer_update_or_removal(public_key: bytes, peer: WireGuardPeer | None) -> bytes:
    """Encode the netlink attribute that sets a WireGuard peer, or removes it if `peer` is None."""
    flags = _WGPEER_F_REMOVE_ME if peer is None else _WGPEER_F_REPLACE_ALLOWEDIPS
    fields = [
        encode_attribute(_WGPEER_A_PUBLIC_KEY, public_key),
        encode_u32_attribute(_WGPEER_A_FLAGS, flags),
    ]
    if peer is not None:
        allowed = map(_encode_allowed_ip, peer.allowed_cidrs)
        fields += (
            encode_attribute(_WGPEER_A_ENDPOINT, _encode_socket_address(peer.ip, peer.port)),
            encode_nested_attribute(_WGPEER_A_ALLOWEDIPS, *allowed),
        )
    return encode_nested_attribute(_WGDEVICE_A_PEERS, encode_nested_attribute(0, *fields))


def _encode_socket_address(ip: str, port: int) -> bytes:
    """Encode a `sockaddr_in6` or `sockaddr_in`."""
    packed = ip_address(ip).packed
    return _encode_ip_address_family(ip) + struct.pack(
        "!H4x16s4x" if is_ipv6(ip) else "!H4s8x", port, packed
    )


def _encode_allowed_ip(cidr: str) -> bytes:
    network = ip_network(cidr)
    return encode_nested_attribute(
        0,
        encode_attribute(_WGALLOWEDIP_A_FAMILY, _encode_ip_address_family(cidr)),
        encode_attribute(_WGALLOWEDIP_A_IPADDR, network.network_address.packed),
        encode_attribute(_WGALLOWEDIP_A_CIDR_MASK, bytes([network.prefixlen])),
    )


def _encode_ip_address_family(ip_or_cidr: str) -> bytes:
    return _U16.pack(socket_family_of(ip_or_cidr))
