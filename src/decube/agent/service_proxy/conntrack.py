"""Tunes conntrack, and deletes stale UDP entries that would send packets to removed endpoints."""

from __future__ import annotations

import os
import re
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.agent.service_proxy.frontends import ALL_PORTS
from decube.kit.errors import Unavailable
from decube.kit.net.ip_families import ip_family_of
from decube.kit.process.subprocesses import run_program

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping

    from decube.kit.net.ip_families import IpFamily

_ENTRY: Final = re.compile(
    r" dst=(\S+) sport=\d+ dport=(\d+) .*?\bsrc=(\S+) dst=\S+ sport=(\d+) dport=\d+"
)
_SYSCTLS: Final = Path("/proc/sys/net/netfilter")
_CLOSE_WAIT_S_KERNEL_DEFAULT, _CLOSE_WAIT_S = "60", "3600"
_ENTRIES_PER_CPU, _ENTRIES_MIN, _ENTRIES_MAX = 32_768, 131_072, 1_048_576


class ConntrackEntry(NamedTuple):
    """A conntrack entry: the Service address, and the endpoint to which it is DNATed."""

    address: str
    endpoint: str


def set_conntrack_sysctls() -> None:
    """Raise the conntrack table size, and the CLOSE_WAIT timeout to an hour, as kube-proxy does.

    A larger table, a timeout that an administrator has set, and read-only sysctls stay unchanged.
    """
    entries = min(max(_ENTRIES_PER_CPU * (os.cpu_count() or 1), _ENTRIES_MIN), _ENTRIES_MAX)
    with suppress(OSError):
        for name, minimum in (
            ("nf_conntrack_max", entries),
            ("nf_conntrack_buckets", entries // 4),
        ):
            if 0 < int((_SYSCTLS / name).read_text()) < minimum:  # 0 means no limit
                (_SYSCTLS / name).write_text(str(minimum))
    with suppress(OSError):
        close_wait = _SYSCTLS / "nf_conntrack_tcp_timeout_close_wait"
        if close_wait.read_text().strip() == _CLOSE_WAIT_S_KERNEL_DEFAULT:
            close_wait.write_text(_CLOSE_WAIT_S)


async def clean_stale_conntrack_entries(
    family: IpFamily, endpoints: Mapping[str, Collection[str]]
) -> None:
    """Delete the UDP conntrack entries of Service addresses that point to removed endpoints.

    Like kube-proxy's `conntrack.CleanStaleEntries`. Raises `Unavailable`.
    """
    listing = await run_program("conntrack", "-L", "-f", family.lower(), "-p", "udp")
    for flow in parse_conntrack_entries(listing):
        address, endpoint = flow
        if address not in endpoints:
            address, endpoint = address.split(" . ")[0] + ALL_PORTS, endpoint.split(" . ")[0]
        if address in endpoints and endpoint not in endpoints[address]:
            await _delete_conntrack_entry(flow)


def parse_conntrack_entries(listing: str) -> set[ConntrackEntry]:
    """Parse the output of `conntrack -L -p udp`."""
    flows = set()
    for line in listing.splitlines():
        if match := _ENTRY.search(line):
            ip, port, endpoint_ip, endpoint_port = match.groups()
            flows.add(ConntrackEntry(f"{ip} . 17 . {port}", f"{endpoint_ip} . {endpoint_port}"))
    return flows


async def _delete_conntrack_entry(flow: ConntrackEntry) -> None:
    ip, _, port = flow.address.split(" . ")
    endpoint_ip, endpoint_port = flow.endpoint.split(" . ")
    original = ("--orig-dst", ip, "--orig-port-dst", port)
    reply = ("--reply-src", endpoint_ip, "--reply-port-src", endpoint_port)
    family = ip_family_of(ip).lower()
    try:
        await run_program("conntrack", "-D", "-f", family, "-p", "udp", *original, *reply)
    except Unavailable as error:
        if "0 flow entries" not in str(error):
            raise
