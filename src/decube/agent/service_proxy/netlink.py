"""Queries nftables and updates set elements over netlink, ten times faster than `nft`.

A transaction is a batch of messages, as defined in `linux/netfilter/nf_tables.h`. A message holds
type-length-value attributes, some of them nested:

    table, set, elements: [element: [key: [value], data: [value or verdict]], ...]

Each field of a concatenated key is padded to 4 bytes. Interval sets and chains are left to `nft`.
"""

from __future__ import annotations

import os
import socket
import struct
from contextlib import contextmanager
from functools import lru_cache
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.agent.service_proxy.table import TABLE_NAME
from decube.kit.errors import Unavailable, system_reason
from decube.kit.net.ip_families import IPV4, IPV6, ip_family_of
from decube.kit.net.netlink import (
    ATTRIBUTE_HEADER,
    MESSAGE_HEADER,
    NETLINK_NETFILTER,
    NLA_F_NESTED,
    NLM_F_ACK,
    NLM_F_CREATE,
    NLM_F_REQUEST,
    NetlinkClient,
    decode_attribute_list,
    decode_attributes,
    decode_string,
    encode_attribute,
    encode_message,
    encode_nested_attribute,
    encode_string_attribute,
)

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence

    from decube.agent.service_proxy.change_set import NftablesChangeSet, Slot
    from decube.kit.net.ip_families import IpFamily

# These have their names from the kernel's headers.
_SOL_NETLINK, _NETLINK_CAP_ACK, _SO_SNDBUFFORCE = 270, 10, 32
_NLMSG_ERROR, _NFNL_MSG_BATCH_BEGIN, _NFNL_MSG_BATCH_END = 0x02, 0x10, 0x11
_NFT_MSG_GETTABLE, _NFT_MSG_GETSET = 0x0A01, 0x0A0A
_NFT_MSG_NEWSETELEM, _NFT_MSG_GETSETELEM, _NFT_MSG_DELSETELEM = 0x0A0C, 0x0A0D, 0x0A0E
_NFTA_TABLE_NAME, _NFTA_SET_NAME, _NFTA_SET_ELEM_LIST_ELEMENTS = 1, 2, 3
_NFTA_SET_ELEM_KEY, _NFTA_SET_ELEM_DATA, _NFTA_SET_ELEM_EXPIRATION = 1, 2, 5
_NFTA_LIST_ELEM, _NFTA_DATA_VALUE, _NFTA_DATA_VERDICT = 1, 1, 2
_NF_DROP, _NFT_GOTO = 0, -4

_SOCKET_FAMILIES: Final[dict[IpFamily, int]] = {IPV4: socket.AF_INET, IPV6: socket.AF_INET6}
_IP_BYTES: Final[dict[IpFamily, int]] = {IPV4: 4, IPV6: 16}
_FIELD_BYTES: Final = 4
"""The size of `nfgenmsg`, and of a protocol, port or slot index in a set element."""
_BATCH_HEADER: Final = b"\0\0\0\x0a"
"""`nfgenmsg` for the subsystem nftables."""
_INTERVAL_SETS: Final = frozenset({"pod_ranges", "pod_network", "service_network", "sources"})
_ELEMENTS_PER_MESSAGE: Final = 600
"""An attribute holds at most 64 KB, and an element has less than 100 bytes."""
_TIMEOUT_S: Final = 30.0


class NetlinkBatch(NamedTuple):
    """The netlink messages of one nftables transaction, of which only the last requests an ACK."""

    messages: bytes
    last_sequence: int


def proxy_nft_table_exists(family: IpFamily) -> bool:
    """Return whether the nftables table of Services exists. Blocks. Raises `Unavailable`."""
    with _convert_os_errors_to_unavailable(), NetlinkClient(NETLINK_NETFILTER) as kernel:
        try:
            return bool(kernel.request(_NFT_MSG_GETTABLE, _encode_nftables_table_header(family)))
        except FileNotFoundError:
            return False


def list_session_affinity_entries(family: IpFamily) -> dict[str, list[str]]:
    """Return the entries of each session affinity map in nft syntax, with remaining timeouts.

    Blocks. Raises `Unavailable`.
    """
    table, clients = _encode_nftables_table_header(family), {}
    with _convert_os_errors_to_unavailable(), NetlinkClient(NETLINK_NETFILTER) as kernel:
        sets = [
            decode_attributes(set_, _FIELD_BYTES) for set_ in kernel.dump(_NFT_MSG_GETSET, table)
        ]
        for name in (decode_string(attributes[_NFTA_SET_NAME]) for attributes in sets):
            if "clients_" in name:
                request = table + encode_string_attribute(_NFTA_SET_NAME, name)
                # A dump repeats elements if the map is resized meanwhile.
                by_key = dict(
                    _decode_session_affinity_entries(kernel.dump(_NFT_MSG_GETSETELEM, request))
                )
                clients[name] = [f"{key} {rest}" for key, rest in by_key.items()]
    return clients


def can_commit_nftables_changes_by_netlink(delta: NftablesChangeSet) -> bool:
    """Return whether nftables changes can be sent by netlink instead of the `nft` command.

    Changes to interval sets (sets of IP ranges) need the command.
    """
    return _INTERVAL_SETS.isdisjoint((*delta.removed, *delta.added))


def encode_nftables_batch(deltas: Iterable[NftablesChangeSet]) -> NetlinkBatch:
    """Encode changes of set elements as one nftables transaction."""
    messages = [encode_message(_NFNL_MSG_BATCH_BEGIN, NLM_F_REQUEST, 0, _BATCH_HEADER)]
    for delta in deltas:
        family = delta.family
        removed_slots = _encode_nft_endpoint_deletions(family, delta.removed_slots)
        added_slots = _encode_nft_endpoint_additions(family, delta.added_slots)
        for message_type, flags, sets, slots in (
            (_NFT_MSG_DELSETELEM, NLM_F_REQUEST, delta.removed, removed_slots),
            (_NFT_MSG_NEWSETELEM, NLM_F_REQUEST | NLM_F_CREATE, delta.added, added_slots),
        ):
            encoded = [
                (name, [_encode_set_element(name, text) for text in sets[name]]) for name in sets
            ]
            for name, elements in (*encoded, ("endpoints", slots)):
                for payload in _chunk_set_elements(family, name, elements):
                    messages.append(encode_message(message_type, flags, len(messages), payload))
    last = len(messages) - 1
    message_type, flags = struct.unpack_from("=HH", messages[last], 4)
    struct.pack_into("=HH", messages[last], 4, message_type, flags | NLM_F_ACK)
    messages.append(encode_message(_NFNL_MSG_BATCH_END, NLM_F_REQUEST, last + 1, _BATCH_HEADER))
    return NetlinkBatch(b"".join(messages), last)


def send_netlink_batch(batch: NetlinkBatch) -> None:
    """Commit a transaction, and wait for the kernel's ACK. Blocks. Raises `Unavailable`."""
    if batch.last_sequence and (error := _send_and_read_errno(batch)):
        raise Unavailable(f"the kernel does not change the services: {os.strerror(-error)}")


@contextmanager
def _convert_os_errors_to_unavailable() -> Iterator[None]:
    try:
        yield
    except OSError as error:
        message = f"the kernel cannot be asked about services: {system_reason(error)}"
        raise Unavailable(message) from error


def _send_and_read_errno(batch: NetlinkBatch) -> int:
    """Send netlink messages to the kernel. Return the first error as a negative errno, or 0."""
    error, sequence = 0, -1
    with (
        _convert_os_errors_to_unavailable(),
        socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, NETLINK_NETFILTER) as kernel,
    ):
        kernel.settimeout(_TIMEOUT_S)
        kernel.setsockopt(_SOL_NETLINK, _NETLINK_CAP_ACK, 1)
        kernel.setsockopt(socket.SOL_SOCKET, _SO_SNDBUFFORCE, 2 * len(batch.messages))
        kernel.send(batch.messages)
        while not error and sequence != batch.last_sequence:
            for sequence, error in _parse_netlink_acks(kernel.recv(1 << 16)):  # noqa: B007
                if error:
                    break
    return error


def _parse_netlink_acks(data: bytes) -> Iterator[tuple[int, int]]:
    """Yield the sequence number and error code of each `NLMSG_ERROR` message. 0 is an ACK."""
    offset = 0
    while offset < len(data):
        length, message_type, _, sequence, _ = MESSAGE_HEADER.unpack_from(data, offset)
        if message_type == _NLMSG_ERROR:
            yield sequence, struct.unpack_from("=i", data, offset + MESSAGE_HEADER.size)[0]
        offset += max(MESSAGE_HEADER.size, length + 3 & ~3)


def _decode_session_affinity_entries(payloads: Iterable[bytes]) -> Iterator[tuple[int, str]]:
    """Yield the client key, timeout and value of each entry in a session affinity map dump."""
    for payload in payloads:
        elements = decode_attributes(payload, _FIELD_BYTES).get(_NFTA_SET_ELEM_LIST_ELEMENTS, b"")
        for encoded in decode_attribute_list(elements):
            element = decode_attributes(encoded)
            try:
                (client,) = struct.unpack("=4xL", element[_NFTA_SET_ELEM_KEY])
                (endpoint_id,) = struct.unpack("=4xL", element[_NFTA_SET_ELEM_DATA])
                (left_ms,) = struct.unpack(">Q", element[_NFTA_SET_ELEM_EXPIRATION])
            except KeyError, struct.error:
                continue  # Another program has replaced the map.
            yield client, f"timeout {left_ms // 1000 + 1}s : {endpoint_id}"


def _encode_nftables_table_header(family: IpFamily) -> bytes:
    """Encode the netlink header and attribute that identify the nftables table of Services."""
    nfgenmsg = struct.pack("=B3x", _SOCKET_FAMILIES[family])
    return nfgenmsg + encode_string_attribute(_NFTA_TABLE_NAME, TABLE_NAME)


def _chunk_set_elements(
    family: IpFamily, set_name: str, elements: Sequence[bytes]
) -> Iterator[bytes]:
    """Split the encoded elements of an nftables set into payloads that each fit one message."""
    prefix = _encode_nftables_table_header(family) + encode_string_attribute(
        _NFTA_SET_NAME, set_name
    )
    for start in range(0, len(elements), _ELEMENTS_PER_MESSAGE):
        chunk = elements[start : start + _ELEMENTS_PER_MESSAGE]
        yield prefix + encode_nested_attribute(_NFTA_SET_ELEM_LIST_ELEMENTS, *chunk)


def _encode_set_element(set_name: str, element: str) -> bytes:
    """Encode a set element in nft syntax, such as `10.96.0.10 . 6 . 80 : goto any_2`."""
    key_text, _, value = element.partition(" : ")
    if set_name == "local_endpoints":
        key, data = b"".join(map(_encode_ip, key_text.split(" . "))), b""
    elif set_name == "addresses":
        key, data = _encode_ip(key_text), _encode_nftables_verdict(value) if value else b""
    elif set_name == "address_endpoints":
        ip, _, index = key_text.partition(" . ")
        key, data = _encode_ip(ip) + _encode_endpoint_index(int(index)), b""
        if value:
            data = _encode_nft_map_value_header(len(_encode_ip(value))) + _encode_ip(value)
    elif set_name == "endpoint_ids":
        address, _, index = key_text.rpartition(" . ")
        key = _encode_service_address(address) + _encode_endpoint_index(int(index))
        data = (
            _encode_nft_map_value_header(_FIELD_BYTES) + struct.pack("=L", int(value))
            if value
            else b""
        )
    else:
        key = _encode_service_address(key_text)
        data = _encode_nftables_verdict(value) if value else b""
    return _encode_set_element_header(len(key), len(data)) + key + data


def _encode_nft_endpoint_deletions(family: IpFamily, slots: Iterable[Slot]) -> list[bytes]:
    """Encode the keys to delete from the nftables map of Service endpoints."""
    prefix = _encode_set_element_header(_IP_BYTES[family] + 3 * _FIELD_BYTES, 0)
    return [
        prefix + _encode_service_address(address) + _encode_endpoint_index(index)
        for address, index, _ in slots
    ]


def _encode_nft_endpoint_additions(family: IpFamily, slots: Iterable[Slot]) -> list[bytes]:
    """Encode the elements to add to the nftables map of Service endpoints."""
    ip_bytes, socket_family, elements = _IP_BYTES[family], _SOCKET_FAMILIES[family], []
    data_header = _encode_nft_map_value_header(ip_bytes + _FIELD_BYTES)
    data_bytes = len(data_header) + ip_bytes + _FIELD_BYTES
    prefix = _encode_set_element_header(ip_bytes + 3 * _FIELD_BYTES, data_bytes)
    for address, index, endpoint in slots:
        ip, _, port = endpoint.partition(" . ")
        key = prefix + _encode_service_address(address) + _encode_endpoint_index(index)
        elements.append(
            key + data_header + socket.inet_pton(socket_family, ip) + _encode_port(port)
        )
    return elements


@lru_cache
def _encode_set_element_header(key_bytes: int, data_bytes: int) -> bytes:
    """Return the three nested attribute headers that precede the key of a set element."""
    header = ATTRIBUTE_HEADER
    return (
        header.pack(3 * header.size + key_bytes + data_bytes, _NFTA_LIST_ELEM | NLA_F_NESTED)
        + header.pack(2 * header.size + key_bytes, _NFTA_SET_ELEM_KEY | NLA_F_NESTED)
        + header.pack(header.size + key_bytes, _NFTA_DATA_VALUE)
    )


@lru_cache
def _encode_nft_map_value_header(value_bytes: int) -> bytes:
    """Return the two nested attribute headers that precede the value of a map element."""
    header = ATTRIBUTE_HEADER
    data = header.pack(2 * header.size + value_bytes, _NFTA_SET_ELEM_DATA | NLA_F_NESTED)
    return data + header.pack(header.size + value_bytes, _NFTA_DATA_VALUE)


@lru_cache(1024)
def _encode_endpoint_index(index: int) -> bytes:
    return struct.pack("=L", index)


@lru_cache(1024)
def _encode_port(port: str) -> bytes:
    return struct.pack(">HH", int(port), 0)


def _encode_ip(ip: str) -> bytes:
    return socket.inet_pton(_SOCKET_FAMILIES[ip_family_of(ip)], ip)


@lru_cache(1024)
def _encode_service_address(address: str) -> bytes:
    """Encode a Service's IP, protocol number and port, such as `10.96.0.10 . 6 . 80`."""
    ip, protocol, port = address.split(" . ")
    return _encode_ip(ip) + struct.pack(">B3xH2x", int(protocol), int(port))


@lru_cache
def _encode_nftables_verdict(verdict: str) -> bytes:
    """Encode the nftables verdict `drop` or `goto CHAIN` for netlink."""
    verb, _, chain = verdict.partition(" ")
    code = encode_attribute(1, struct.pack(">i", _NFT_GOTO if verb == "goto" else _NF_DROP))
    target = encode_string_attribute(2, chain) if chain else b""
    return encode_nested_attribute(
        _NFTA_SET_ELEM_DATA, encode_nested_attribute(_NFTA_DATA_VERDICT, code, target)
    )
