"""How far reads scale with the servers: the CPU time of the serving server and of the shared part.

Two cores cannot run several busy servers. But a server uses one core, so the ratio of both times is
the number of busy servers that one core of etcd, or of the primary, supports.
"""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, NamedTuple

from tools.bench import kubesim, planes
from tools.bench.figures import Bench, Section, amount, table
from tools.bench.programs import MICROSECONDS

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

ABOUT = """\
client-go reads 100 ConfigMaps of 1 KiB from one server. All servers share etcd, or the primary of
their standbys. A server uses one core, so the last column is the number of busy servers that one
core of the shared part supports. It is calculated: two cores cannot run them. The times include 20
writes in a second, which make the cache catch up, and which are all that the shared part does with
`resourceVersion=0`. etcd has one member; with three, a consistent read also costs heartbeats."""
HEAD = ("shared part", "read", "server CPU us", "shared CPU us", "servers for each shared core")
STORES: dict[str, planes.Start] = {"etcd": planes.decube_on_etcd, "primary": planes.decube_standby}
LOADS: dict[str, dict[str, float | str]] = {
    "GET, 1 client": {"verb": "get", "clients": 1},
    "GET, 32 clients": {"verb": "get", "clients": 32},
    "GET, 32 clients, `resourceVersion=0`": {"verb": "get", "clients": 32, "version": "0"},
    "LIST, 1 client": {"verb": "list", "clients": 1},
    "LIST, 32 clients": {"verb": "list", "clients": 32},
    "LIST, 32 clients, `resourceVersion=0`": {"verb": "list", "clients": 32, "version": "0"},
}
LOAD_S, QUICK_LOAD_S = 2.0, 1.0


class Cost(NamedTuple):
    """The CPU time of one read."""

    shared_part: str
    load: str
    server_us: float
    shared_us: float

    def cells(self) -> tuple[str, ...]:
        """Format the row."""
        servers = self.server_us / self.shared_us if self.shared_us else math.nan
        return self.shared_part, self.load, *map(amount, (self.server_us, self.shared_us, servers))


def costs(plane: planes.Plane, shared_part: str, seconds: float) -> Iterator[Cost]:
    """Run all loads on a server, whose second process is the shared part."""
    common = {"for": f"{seconds}s", "write-every": "50ms"}
    for load, flags in LOADS.items():
        result, used_s = kubesim.cpu_of_load(plane, "read", **flags, **common)
        server_us, shared_us = (cpu_s * MICROSECONDS / result["count"] for cpu_s in used_s)
        yield Cost(shared_part, load, server_us, shared_us)


def section(measured: Sequence[Cost]) -> Section:
    """Format the results."""
    lines = table(HEAD, [cost.cells() for cost in measured])
    return Section("Reads with several servers", ABOUT, lines=lines)


def measure(bench: Bench) -> Section:
    """Measure a server on etcd, and a standby."""
    measured: list[Cost] = []
    for shared_part, start in STORES.items():
        with start(bench.directory / f"reads-{shared_part}") as plane:
            planes.wait_until_idle(plane)
            measured += costs(plane, shared_part, QUICK_LOAD_S if bench.quick else LOAD_S)
    return section(measured)
