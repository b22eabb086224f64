"""Thousands of agents lose their server, which is also the leader, and move to another one."""

from __future__ import annotations

import asyncio
import gc
import time
from contextlib import ExitStack
from typing import TYPE_CHECKING, Final

import uvloop
from tests.support.orchestrator.server import Orchestrator

from decube.client.destination import FailoverList, ServerAddress
from tools.bench.agent_fleet import SETTINGS, WARM_UP_S, Fleet, network_of_agents, widen_port_range
from tools.bench.agents import table_of
from tools.bench.figures import Bench, Section
from tools.bench.planes import Plane
from tools.servers import EtcdProcess

if TYPE_CHECKING:
    from pathlib import Path

ABOUT: Final = """\
Two servers on one etcd, with default settings, and [replayed agents](#many-agents) without pods.
All agents use the leader, which gets a `kill -9` and stays down. The servers, etcd and the agents
share the machine. Lost nodes are counted a minute after the last agent is back. Single runs. The
targets are those of a restart with 5,000 agents. There are only 3,500, because each has up to five
connections, and the replaying process must keep within 20,000 open files."""
AGENTS_MAX: Final = 3500
TARGETS: Final = {"s until all agents are back": 60, "nodes that were marked as lost": 0}
WATCHED_S: Final = 50
"""Longer than a node's grace period, which begins again with the new leader."""


def measure(bench: Bench) -> Section:
    """Measure a tenth and all of the nodes, each with new servers."""
    nodes = min(bench.sized(bench.sizes.nodes), AGENTS_MAX)
    columns = {n: measure_size(bench.directory / f"failover-{n}", n) for n in (nodes // 10, nodes)}
    lines = table_of(columns, TARGETS if nodes == AGENTS_MAX else {})
    return Section("A failover with many agents", ABOUT, lines=lines)


def measure_size(directory: Path, nodes: int) -> dict[str, float]:
    """Run the servers and the agents in a network of their own."""
    directory.mkdir(parents=True)
    secret = directory / "secret"
    secret.write_text("s" * 40)
    with network_of_agents(), ExitStack() as stack:
        etcd = stack.enter_context(EtcdProcess(directory))
        etcd.ensure_started()
        settings = SETTINGS | {
            "DECUBE_STORE_BACKEND": "etcd",
            "DECUBE_STORE_ENDPOINTS": etcd.etcd_address,
            "DECUBE_ORCHESTRATOR_SECRET_KEY_FILE": str(secret),
        }
        servers = []
        for name in ("leader", "successor"):
            (directory / name).mkdir()
            servers.append(stack.enter_context(Orchestrator(directory / name, **settings)))
            servers[-1].ensure_started()
        widen_port_range(*servers)
        return uvloop.run(FailoverFleet(*servers).measure_failover(nodes))


class FailoverFleet(Fleet):
    """Agents that know two servers, and use the first."""

    def __init__(self, leader: Orchestrator, successor: Orchestrator) -> None:
        super().__init__(leader, FailoverList(map(_address_of, (leader, successor))))
        self._successor = successor

    async def measure_failover(self, nodes: int) -> dict[str, float]:
        """Kill the leader of connected agents, and return the figures."""
        counts = self._totals.counts
        successor = Plane(self._successor.kubeconfig, [self._successor.pid])
        async with self._connected(nodes):
            self._start_reports()
            await asyncio.sleep(WARM_UP_S)
            _require_leader(self._server)
            gc.disable()
            cpu_s, event_bytes = successor.cpu_s(), counts["event bytes"]
            begun_s = time.monotonic()
            self._server.kill()
            await self._until_back_since(time.monotonic())
            self._record("s until all agents are back", time.monotonic() - begun_s)
            self._record("CPU s of the successor until then", successor.cpu_s() - cpu_s)
            self._record("MB of events", (counts["event bytes"] - event_bytes) / 1e6)
            gc.enable()
            await asyncio.sleep(WATCHED_S)
            _require_leader(self._successor)  # Without one, no node could be marked as lost.
            await self._count_lost_nodes()
            self._record("watches that the stream did not carry", counts["rejected watches"])
        return self._figures


def _require_leader(server: Orchestrator) -> None:
    if "\ndecube_is_leader 1" not in server.get_from_rest_port("/metrics").text:
        raise RuntimeError(f"the server in {server.directory} is not the leader")


def _address_of(server: Orchestrator) -> ServerAddress:
    host, _, port = server.kubernetes_address.rpartition(":")
    return ServerAddress(host, int(port))
