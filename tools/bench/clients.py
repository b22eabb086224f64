"""Ordinary client-go programs on a real control plane and on DeCube, with both of its stores."""

from __future__ import annotations

import os
import time
from contextlib import ExitStack
from dataclasses import dataclass
from platform import python_version
from statistics import geometric_mean
from typing import TYPE_CHECKING, NamedTuple

from tools.bench import kubesim, planes
from tools.bench.figures import Bench, Section, amount, table, verdict

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from tools.bench.kubesim import Cluster, Load

TITLE = "Orchestrator with client-go"
ABOUT = """\
`tools/peers/kubesim` uses only client-go and the public API. 32 clients create {pods:,} single
pods, {nodes:,} nodes renew their leases and report the pods as running, and an informer watches.
Then the pods are deleted. The other loads are {deployments} Deployments of one replica (median),
and {seconds} s of ConfigMaps from 32 clients. Memory is that of a new server.

A shared machine's speed drifts, so the control planes run side by side and take turns: {pod_turns}
with pods, and {short_turns} with each other load. Nodes renew leases only during their turn,
and do not time out. Figures are geometric means. Kubernetes is kube-apiserver, its controller
manager and scheduler on etcd 3.7.1, without their rate limits. DeCube runs on Python {python}.
`store.backend: cluster` has one member here, so it shows the cost of etcd but not that of
[replication](#three-servers) or of TLS between servers. CPU time and memory include etcd."""
FLOOR = """\
The floor: the clients share the {cores} cores with the server. The best ratio is that of a server
that needs no CPU time at all. CPU time includes the nodes, and ends when all pods run.
With `store.backend: cluster`, etcd's CPU time is part of the floor."""
NODES, PODS = 1000, 3000
FEW_NODES = 100
DEPLOYMENTS = 5
CONFIG_MAPS_S = 2
POD_TURNS_PER_ROUND, SHORT_TURNS_PER_ROUND = 2, 5
SETTLE_S = 5.0
NODE_TIMEOUT = "2h"
"""Nodes stay ready while they wait for their turn."""


@dataclass(frozen=True)
class Run:
    """Results of one control plane, with a load for each turn."""

    pods: Sequence[Load]
    deployments: Sequence[Load]
    config_maps: Sequence[Load]
    memory_mib: float
    etcd_memory_mib: float = 0.0


class Metric(NamedTuple):
    """A row of the table, with the target ratios for the embedded store and for etcd."""

    what: str
    turns: Callable[[Run], Sequence[float]]
    targets: tuple[float, float]
    at_least: bool = False

    def value(self, run: Run) -> float:
        """Return the geometric mean, in whose ratios a drift that all planes share cancels out."""
        return geometric_mean(self.turns(run))


POD_RATE = Metric(
    "pods per second", lambda run: [load.rate for load in run.pods], (4, 3), at_least=True
)
POD_CPU = Metric(
    "server CPU per pod, with its deletion, ms",
    lambda run: [load.server_cpu_ms for load in run.pods],
    (0.1, 0.25),
)
CONFIG_MAP_RATE = Metric(
    "ConfigMap creates per second",
    lambda run: [load.rate for load in run.config_maps],
    (5, 3),
    at_least=True,
)
REPLICA_LATENCY = Metric(
    "one replica, request to Running, ms",
    lambda run: [load.p50_ms for load in run.deployments],
    (0.3, 0.6),
)
TIMED = (POD_RATE, POD_CPU, CONFIG_MAP_RATE, REPLICA_LATENCY)


def measure(bench: Bench) -> Section:
    """Measure the control planes in turns, because the speed of a machine drifts."""
    directory, short_turns = bench.directory / "clients", SHORT_TURNS_PER_ROUND * bench.rounds
    timeout = {"DECUBE_ORCHESTRATOR_NODE_TIMEOUT": NODE_TIMEOUT}
    with ExitStack() as running:
        clusters = []
        for starting in (
            planes.kubernetes(directory / "kubernetes", node_timeout=NODE_TIMEOUT),
            planes.decube(directory / "embedded", **timeout),
            planes.decube_on_etcd(directory / "etcd", **timeout),
        ):
            plane = running.enter_context(starting)
            clusters.append(running.enter_context(kubesim.cluster(plane, bench.sized(NODES))))
            clusters[-1].set_paused(is_paused=True)
        pods = _take_turns(
            clusters, POD_TURNS_PER_ROUND * bench.rounds, "schedule", pods=bench.sized(PODS)
        )
        deployments = _take_turns(clusters, short_turns, "deploy", times=DEPLOYMENTS, keep=True)
        duration = {"for": f"{bench.sized(1000 * CONFIG_MAPS_S)}ms"}
        config_maps = _take_turns(clusters, short_turns, "create", keep=True, **duration)
    starts = (planes.kubernetes, planes.decube, planes.decube_on_etcd)
    runs = (
        Run(*loads, *_memory_mib(bench, start))
        for start, *loads in zip(starts, pods, deployments, config_maps, strict=True)
    )
    return section(bench, *runs)


def _take_turns(
    clusters: Sequence[Cluster], turns: int, command: str, **flags: float | str
) -> list[list[Load]]:
    """Run a load on one cluster after the other, several times. Return the loads of each."""
    loads: list[list[Load]] = [[] for _ in clusters]
    first, *others = zip(clusters, loads, strict=True)
    for turn in range(turns):
        others.reverse()  # Each follows each other equally often, in case one leaves work behind.
        for cluster, own in (first, *others):
            cluster.set_paused(is_paused=False)
            own.append(cluster.load(command, namespace=f"{command}-{turn}", **flags))
            cluster.set_paused(is_paused=True)
        print(f"  {command} per s:", *(amount(own[-1].rate) for own in loads), flush=True)
    return loads


def _memory_mib(bench: Bench, start: planes.Start) -> tuple[float, float]:
    """Return the memory of a new control plane with pods, and how much of it is DeCube's etcd."""
    with (
        start(bench.directory / "clients" / "memory" / start.__name__) as plane,
        kubesim.cluster(plane, bench.sized(FEW_NODES)) as cluster,
    ):
        cluster.load("schedule", pods=bench.sized(PODS), keep=True)
        time.sleep(SETTLE_S)  # noqa: TID251 - until the controllers have finished
        return plane.memory_mib(), plane.etcd.memory_mib()


def section(bench: Bench, peer: Run, embedded: Run, on_etcd: Run) -> Section:
    """Format the results."""
    pods, cores = bench.sized(PODS), len(os.sched_getaffinity(0))
    memory = Metric(
        f"memory, {bench.sized(FEW_NODES)} nodes and {pods:,} pods, MiB",
        lambda run: [run.memory_mib],
        (0.15, 0.25),
    )
    names = (planes.KUBERNETES, "DeCube, embedded store", "DeCube, `store.backend: cluster`")
    runs = dict(zip(names, (peer, embedded, on_etcd), strict=True))
    etcd_mib = on_etcd.etcd_memory_mib
    lines = [
        *table(
            ("", names[0], names[1], "ratio", "target", names[2], "ratio", "target"),
            (_compared(metric, peer, embedded, on_etcd) for metric in (*TIMED, memory)),
        ),
        "",
        *table(
            ("ratios of single turns", *names[1:]),
            (_ranges(metric, peer, embedded, on_etcd) for metric in TIMED),
        ),
        "",
        FLOOR.format(cores=cores),
        "",
        *table(
            ("clients of", "CPU per pod, ms", "best ratio", "CPU per ConfigMap, ms", "best ratio"),
            ((name, *_floor(run, peer, cores)) for name, run in runs.items()),
        ),
        "",
        *(_details(name, run) for name, run in runs.items()),
        f"- etcd alone, below DeCube: {amount(etcd_mib)} MiB, {etcd_mib / peer.memory_mib:.2f}x",
    ]
    about = ABOUT.format(
        pods=pods,
        nodes=bench.sized(NODES),
        deployments=DEPLOYMENTS,
        seconds=CONFIG_MAPS_S,
        pod_turns=len(peer.pods),
        short_turns=len(peer.config_maps),
        python=python_version(),
    )
    return Section(TITLE, about, lines=lines)


def _compared(metric: Metric, peer: Run, *own: Run) -> list[str]:
    cells = [metric.what, amount(metric.value(peer))]
    for run, target in zip(own, metric.targets, strict=True):
        ratio = metric.value(run) / metric.value(peer)
        met = verdict(target, ratio, at_least=metric.at_least)
        cells += [amount(metric.value(run)), f"**{ratio:.2f}x**", met]
    return cells


def _ranges(metric: Metric, peer: Run, *own: Run) -> list[str]:
    cells = [metric.what.removesuffix(", ms")]
    for run in own:
        pairs = zip(metric.turns(run), metric.turns(peer), strict=True)
        ratios = [ours / theirs for ours, theirs in pairs]
        cells.append(f"{min(ratios):.2f}x to {max(ratios):.2f}x")
    return cells


def _floor(run: Run, peer: Run, cores: int) -> list[str]:
    cells = []
    for loads, rate in ((run.pods, POD_RATE), (run.config_maps, CONFIG_MAP_RATE)):
        cpu_ms = geometric_mean(
            load.clients_cpu_ms + load.nodes_cpu_ms + load.etcd_cpu_ms for load in loads
        )
        cells += [amount(cpu_ms), f"**{1000 * cores / cpu_ms / rate.value(peer):.2f}x**"]
    return cells


def _details(name: str, run: Run) -> str:
    rates = ", ".join(map(amount, POD_RATE.turns(run)))
    cpu_ms = geometric_mean(load.server_cpu_ms for load in run.config_maps)
    return (
        f"- {name}: {rates} pods/s; {amount(cpu_ms)} ms of server CPU per "
        f"ConfigMap; clients use `{run.config_maps[0].content_type}`"
    )
