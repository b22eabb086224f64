"""Reads which packet filters the host has, and whether they changed, without starting a process.

Constants have their names from the kernel's headers.
"""

from __future__ import annotations

import asyncio
import ctypes
import socket
import struct
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.agent.service_proxy.nftables_monitor import read_nftables_generation_id
from decube.kit.net.ip_families import IP_FAMILIES, IPV4, IPV6
from decube.kit.net.netlink import (
    NETLINK_NETFILTER,
    NetlinkClient,
    decode_attributes,
    decode_string,
    encode_string_attribute,
)
from decube.kit.process.libc import LIBC, check_libc_result

if TYPE_CHECKING:
    from decube.agent.network.firewall.traffic import Hook
    from decube.kit.net.ip_families import IpFamily

_NFT_MSG_GETCHAIN, _NFT_MSG_GETRULE = 0x0A04, 0x0A07
_NFTA_CHAIN_TABLE, _NFTA_CHAIN_NAME, _NFTA_CHAIN_HOOK = 1, 3, 4
_NFTA_CHAIN_POLICY, _NFTA_CHAIN_TYPE, _NFTA_HOOK_HOOKNUM = 5, 7, 1
_NFTA_RULE_TABLE, _NFTA_RULE_HANDLE = 1, 3
_NFGENMSG: Final = struct.Struct("=B3x")
_NFT_FAMILIES: Final = {"inet": 1, "ip": 2, "ip6": 10}
_HOOKS: Final[dict[int, Hook]] = {1: "input", 2: "forward", 3: "output"}

_IPT_SO_GET_INFO, _IPT_SO_GET_ENTRIES = 64, 65
_IPT_GETINFO: Final = struct.Struct("=32s24x5I4xI")
"""`ipt_getinfo`: the table, the offset of each hook's policy, and the size of all rules."""
_IPT_GET_ENTRIES: Final = struct.Struct("32sI0Q")


class _IptablesLegacyKernelAbi(NamedTuple):
    """The /proc file and socket parameters for reading one IP family's `iptables-legacy` tables."""

    names: Path
    family: socket.AddressFamily
    level: int
    verdict_offset: int
    """In a rule without matches."""


_LEGACY_TABLES: Final = {
    IPV4: _IptablesLegacyKernelAbi(
        Path("/proc/thread-self/net/ip_tables_names"), socket.AF_INET, socket.IPPROTO_IP, 144
    ),
    IPV6: _IptablesLegacyKernelAbi(
        Path("/proc/thread-self/net/ip6_tables_names"), socket.AF_INET6, socket.IPPROTO_IPV6, 200
    ),
}


class FilterChain(NamedTuple):
    """A base chain of the type `filter` in another program's nftables table."""

    family: str
    table: str
    name: str
    hook: Hook
    is_policy_drop: bool


class HostFirewallSnapshot(NamedTuple):
    """The host's nftables filter chains and legacy tables, with a digest to detect rule changes."""

    chains: tuple[FilterChain, ...] = ()
    legacy_families: tuple[IpFamily, ...] = ()
    """The families in which `iptables-legacy` has a table `filter`."""
    digest: int = 0


class HostFirewallReader:
    """Reads the host's firewall state, and rereads nftables only after its ruleset has changed."""

    def __init__(self) -> None:
        self._generation: int | None = None
        self._nftables = HostFirewallSnapshot()

    async def read(self) -> HostFirewallSnapshot:
        """Return the host's current firewall state. Raises `OSError`."""
        generation = None
        with suppress(OSError):  # This kernel has no nftables.
            generation = read_nftables_generation_id()
        if generation is not None and generation != self._generation:
            self._nftables, self._generation = (
                await asyncio.to_thread(_read_nftables_filter_chains),
                generation,
            )
        legacy = {
            family: found
            for family in IP_FAMILIES
            if (found := _iptables_legacy_filter_fingerprint(family))
        }
        digest = hash((self._nftables.digest, *legacy.values()))
        return HostFirewallSnapshot(self._nftables.chains, tuple(legacy), digest)


def _read_nftables_filter_chains() -> HostFirewallSnapshot:
    with NetlinkClient(NETLINK_NETFILTER) as kernel:
        payloads = kernel.dump(_NFT_MSG_GETCHAIN, _NFGENMSG.pack(0))
        chains = tuple(filter(None, map(_decode_filter_chain, payloads)))
        handles: list[bytes] = []
        for family, table in dict.fromkeys((chain.family, chain.table) for chain in chains):
            name = encode_string_attribute(_NFTA_RULE_TABLE, table)
            rules = kernel.dump(_NFT_MSG_GETRULE, _NFGENMSG.pack(_NFT_FAMILIES[family]) + name)
            handles += (decode_attributes(r, _NFGENMSG.size)[_NFTA_RULE_HANDLE] for r in rules)
    return HostFirewallSnapshot(chains, digest=hash(tuple(handles)))


def _decode_filter_chain(payload: bytes) -> FilterChain | None:
    attributes = decode_attributes(payload, _NFGENMSG.size)
    table = decode_string(attributes[_NFTA_CHAIN_TABLE])
    if decode_string(attributes.get(_NFTA_CHAIN_TYPE, b"")) != "filter" or table.startswith(
        "decube"
    ):
        return None
    family = next((name for name, number in _NFT_FAMILIES.items() if number == payload[0]), None)
    hook_number = decode_attributes(attributes[_NFTA_CHAIN_HOOK])[_NFTA_HOOK_HOOKNUM]
    if family is None or (hook := _HOOKS.get(int.from_bytes(hook_number, "big"))) is None:
        return None
    name, policy = decode_string(attributes[_NFTA_CHAIN_NAME]), attributes[_NFTA_CHAIN_POLICY]
    return FilterChain(family, table, name, hook, is_policy_drop=not any(policy))


def _iptables_legacy_filter_fingerprint(family: IpFamily) -> bytes:
    """Return the raw header and chain policies of the `iptables-legacy` table `filter`.

    Returns empty bytes if the table does not exist.
    """
    tables = _LEGACY_TABLES[family]
    names = []
    with suppress(FileNotFoundError):
        names = tables.names.read_text().split()
    if "filter" not in names:  # Asking for the table would create it.
        return b""
    with socket.socket(tables.family, socket.SOCK_RAW, socket.IPPROTO_RAW) as raw:
        request = _IPT_GETINFO.pack(b"filter", *[0] * 6)
        info = _getsockopt_with_request_buffer(raw, tables.level, _IPT_SO_GET_INFO, request)
        _, *policy_offsets, size = _IPT_GETINFO.unpack(info)
        request = _IPT_GET_ENTRIES.pack(b"filter", size) + bytes(size)
        rules = _getsockopt_with_request_buffer(raw, tables.level, _IPT_SO_GET_ENTRIES, request)
    start = _IPT_GET_ENTRIES.size + tables.verdict_offset
    return info + bytes(rules[start + policy_offsets[hook]] for hook in _HOOKS)


def _getsockopt_with_request_buffer(
    raw: socket.socket, level: int, option: int, request: bytes
) -> bytes:
    """Call getsockopt(2) with a prefilled buffer, which `socket.getsockopt` cannot pass."""
    buffer = ctypes.create_string_buffer(request, len(request))
    length = ctypes.byref(ctypes.c_uint(len(request)))
    check_libc_result(LIBC.getsockopt(raw.fileno(), level, option, buffer, length))
    return buffer.raw
