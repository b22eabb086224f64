"""Tunes conntrack, and deletes stale UDP entries that would send packets to removed endpoints."""

from __future__ import annotations

import re
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.kit.errors import Unavailable
from decube.kit.net.ip_families import ip_family_of
from decube.kit.process.subprocesses import run_program

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping

    from decube.kit.net.ip_families import IpFamily

_ENTRY: Final = re.compile(
    r" dst=(\S+) sport=\d+ dport=(\d+) .*?\bsrc=(\S+) dst=\S+ sport=(\d+) dport=\d+"
)
_CLOSE_WAIT_TIMEOUT: Final = Path("/proc/sys/net/netfilter/nf_conntrack_tcp_timeout_close_wait")
_CLOSE_WAIT_S_KERNEL_DEFAULT, _CLOSE_WAIT_S = "60", "3600"


class ConntrackEntry(NamedTuple):
    """A conntrack entry: the Service address, and the endpoint to which it is DNATed."""

    address: str
    endpoint: str


def increase_tcp_close_wait_timeout() -> None:
    """Keep the NAT of half-closed TCP connections for an hour, as kube-proxy does.

    Leaves the sysctl unchanged if an administrator has set it, or if it is not writable.
    """
    with suppress(OSError):
        if _CLOSE_WAIT_TIMEOUT.read_text().strip() == _CLOSE_WAIT_S_KERNEL_DEFAULT:
            _CLOSE_WAIT_TIMEOUT.write_text(_CLOSE_WAIT_S)


async def clean_stale_conntrack_entries(
    family: IpFamily, endpoints: Mapping[str, Collection[str]]
) -> None:
    """Delete the UDP conntrack entries of Service addresses that point to removed endpoints.

    Like kube-proxy's `conntrack.CleanStaleEntries`. Raises `Unavailable`.
    """
    listing = await run_program("conntrack", "-L", "-f", family.lower(), "-p", "udp")
    for flow in parse_conntrack_entries(listing):
        if flow.address in endpoints and flow.endpoint not in endpoints[flow.address]:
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
