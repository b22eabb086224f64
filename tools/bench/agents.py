"""Thousands of agents with the real agent's requests: idle, starting pods, and after a restart."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import uvloop
from tests.support.orchestrator.server import Orchestrator

from tools.bench.agent_fleet import (
    LISTS,
    SETTINGS,
    WAIT_S_MAX,
    Fleet,
    network_of_agents,
    widen_port_range,
)
from tools.bench.figures import MET, MISSED, Bench, Section, Sizes, amount, table

if TYPE_CHECKING:
    from pathlib import Path


ABOUT: Final = """\
One server with the embedded store. One process replays the requests of real agents, each with its
own certificate and connections; a test compares them with a real agent's. Each pod mounts a
ConfigMap, and every 100 have a Service. There is no NetworkPolicy. A pod counts as running once its
agent has read the ConfigMap, so the time of a container runtime is not included. Traffic is that of
both directions, with the headers of TLS and TCP. Latencies include the delays of the replaying
process. Where it sends less than 100 % of the heartbeats, idle CPU and traffic are extrapolated to
100 %. A restart is a `kill -9`. After it, the agents' TLS handshakes take turns on one core, which
real agents do not. Single runs. Targets are for 5,000 agents and 150,000 pods."""
TARGETS: Final = {
    "idle without pods: % of a core": 50,
    "idle without pods: MB/s": 2,
    "idle: % of a core": 50,
    "idle: MB/s": 2,
    "p99 of the slowest kind of request, s": 1,
    "p99 of a pod's start, s": 5,
    f"slowest of {LISTS} lists of all pods, s": 30,
    "restart without pods: s until all agents are back": 60,
    "restart: s until all agents are back": 60,
    "nodes that were marked as lost": 0,
}


def measure(bench: Bench) -> Section:
    """Measure a tenth and all of the nodes, each with a new server."""
    nodes, pods_per_node = bench.sized(bench.sizes.nodes), bench.sizes.pods // bench.sizes.nodes
    sizes = (nodes // 10, nodes)
    return section_of(
        {n: measure_size(bench.directory / f"agents-{n}", n, pods_per_node) for n in sizes}
    )


def section_of(columns: dict[int, dict[str, float]]) -> Section:
    """Return the table for each number of agents. Only the full size has verdicts."""
    nodes, largest = max(columns), columns[max(columns)]
    is_full = nodes >= Sizes.nodes and largest["pods"] >= Sizes.pods
    return Section("Many agents", ABOUT, lines=table_of(columns, TARGETS if is_full else {}))


def table_of(columns: dict[int, dict[str, float]], targets: dict[str, int]) -> list[str]:
    """Return the figures for each number of agents, with the verdicts on the largest."""
    rows = (
        [
            name,
            *(amount(column[name]) for column in columns.values()),
            _verdict(value, targets[name]) if name in targets else "",
        ]
        for name, value in columns[max(columns)].items()
    )
    return table(["agents", *map(amount, columns), "target"], rows)


def _verdict(value: float, target: int) -> str:
    return f"<= {target}: {MET if value <= target else MISSED}"


def measure_size(directory: Path, nodes: int, pods_per_node: int) -> dict[str, float]:
    """Run a server and its agents in a network of their own, whose bytes can be counted."""
    directory.mkdir(parents=True)
    with network_of_agents(), Orchestrator(directory, **SETTINGS) as server:
        widen_port_range(server)
        server.ready_seconds_max = WAIT_S_MAX
        server.ensure_started()
        return uvloop.run(Fleet(server).measure(nodes, pods_per_node))
