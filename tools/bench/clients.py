"""Ordinary client-go programs on a real control plane and on DeCube, with both of its stores."""

from __future__ import annotations

import os
import shutil
import time
from dataclasses import dataclass, replace
from operator import attrgetter
from platform import python_version
from statistics import harmonic_mean, mean
from typing import TYPE_CHECKING, NamedTuple

from tools.bench import kubesim, planes
from tools.bench.figures import Bench, Section, amount, table, verdict

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from tools.bench.kubesim import Load

TITLE = "Orchestrator with client-go"
ABOUT = """\
`tools/peers/kubesim` uses only client-go and the public API. 32 clients create {pods:,} single
pods, {nodes:,} nodes renew their leases and report the pods as running, and an informer watches.
The pods are deleted, and the load runs again on the same server. Then come {deployments}
Deployments of one replica (median), and ConfigMaps from 32 clients. Memory is that of a new server.

The control planes take turns for {rounds} rounds, each on new servers, and each load counts with
its median round. Kubernetes is kube-apiserver, kube-controller-manager and kube-scheduler on
etcd 3.7.1, without their limits on requests in a second. DeCube runs on Python {python}.
`store.backend: cluster` has one member here, so it shows the cost of etcd but not that of
[replication](#three-servers) or of TLS between servers. CPU time and memory include etcd."""
FLOOR = """\
The floor: the clients share the {cores} cores with the server. The best ratio is that of a server
that needs no CPU time at all. CPU time per pod ends when all pods run, and includes the nodes.
With `store.backend: cluster`, etcd's CPU time is part of the floor."""
NODES, PODS, POD_REPETITIONS = 1000, 3000, 2
FEW_NODES = 100
DEPLOYMENTS = 20
CONFIG_MAPS_S = 10
SETTLE_S = 5.0


@dataclass(frozen=True)
class Run:
    """Results of one control plane."""

    pods: Sequence[Load]
    deployments: Load
    config_maps: Load
    memory_mib: float
    etcd_memory_mib: float = 0.0

    @property
    def pod_rate(self) -> float:
        """Pods per second, over all repetitions."""
        return harmonic_mean([load.rate for load in self.pods])


class Metric(NamedTuple):
    """A row of the table, with the target ratios for the embedded store and for etcd."""

    what: str
    value: Callable[[Run], float]
    targets: tuple[float, float]
    at_least: bool = False


def measure(bench: Bench) -> Section:
    """Measure the control planes in turns, because the speed of a machine drifts."""
    starts = (planes.kubernetes, planes.decube, planes.decube_on_etcd)
    runs: dict[planes.Start, list[Run]] = {start: [] for start in starts}
    for start in starts * bench.rounds:
        runs[start].append(_run(bench, start))
        print(f"  {start.__name__}: {runs[start][-1]}", flush=True)
    return section(bench, *map(median_run, runs.values()))


def median_run(runs: Sequence[Run]) -> Run:
    """Combine the median round of each load."""

    def median_by(figure: str) -> Run:
        return sorted(runs, key=attrgetter(figure))[len(runs) // 2]

    return replace(
        median_by("memory_mib"),
        pods=median_by("pod_rate").pods,
        deployments=median_by("deployments.p50_ms").deployments,
        config_maps=median_by("config_maps.rate").config_maps,
    )


def _run(bench: Bench, start: planes.Start) -> Run:
    directory, pods = bench.directory / "clients" / start.__name__, bench.sized(PODS)
    shutil.rmtree(directory, ignore_errors=True)
    with start(directory / "load") as plane, kubesim.cluster(plane, bench.sized(NODES)) as cluster:
        pod_loads = [cluster.load("schedule", pods=pods) for _ in range(POD_REPETITIONS)]
        deployments = cluster.load("deploy", times=DEPLOYMENTS, keep=True)
        duration = f"{bench.sized(1000 * CONFIG_MAPS_S)}ms"
        config_maps = cluster.load("create", keep=True, **{"for": duration})
    with (
        start(directory / "memory") as plane,
        kubesim.cluster(plane, bench.sized(FEW_NODES)) as cluster,
    ):
        cluster.load("schedule", pods=pods, keep=True)
        time.sleep(SETTLE_S)  # noqa: TID251 - until the controllers have finished
        return Run(pod_loads, deployments, config_maps, plane.memory_mib(), plane.etcd.memory_mib())


def section(bench: Bench, peer: Run, embedded: Run, on_etcd: Run) -> Section:
    """Format the results."""
    pods, cores = bench.sized(PODS), len(os.sched_getaffinity(0))
    memory = f"memory, {bench.sized(FEW_NODES)} nodes and {pods:,} pods, MiB"
    metrics = (
        Metric("pods per second", lambda run: run.pod_rate, (4, 3), at_least=True),
        Metric(
            "server CPU per pod, with its deletion, ms",
            lambda run: mean(load.server_cpu_ms for load in run.pods),
            (0.1, 0.25),
        ),
        Metric(
            "ConfigMap creates per second", lambda run: run.config_maps.rate, (5, 3), at_least=True
        ),
        Metric(
            "one replica, request to Running, ms", lambda run: run.deployments.p50_ms, (0.3, 0.6)
        ),
        Metric(memory, lambda run: run.memory_mib, (0.15, 0.25)),
    )
    names = (planes.KUBERNETES, "DeCube, embedded store", "DeCube, `store.backend: cluster`")
    runs = dict(zip(names, (peer, embedded, on_etcd), strict=True))
    etcd_mib = on_etcd.etcd_memory_mib
    lines = [
        *table(
            ("", names[0], names[1], "ratio", "target", names[2], "ratio", "target"),
            (_compared(metric, peer, embedded, on_etcd) for metric in metrics),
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
        rounds=bench.rounds,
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


def _floor(run: Run, peer: Run, cores: int) -> list[str]:
    pod_ms = mean(load.clients_cpu_ms + load.nodes_cpu_ms + load.etcd_cpu_ms for load in run.pods)
    cells = []
    for cpu_ms, peer_rate in (
        (pod_ms, peer.pod_rate),
        (run.config_maps.clients_cpu_ms + run.config_maps.etcd_cpu_ms, peer.config_maps.rate),
    ):
        cells += [amount(cpu_ms), f"**{1000 * cores / cpu_ms / peer_rate:.2f}x**"]
    return cells


def _details(name: str, run: Run) -> str:
    rates = ", then ".join(amount(load.rate) for load in run.pods)
    return (
        f"- {name}: {rates} pods/s; {amount(run.config_maps.server_cpu_ms)} ms of server CPU per "
        f"ConfigMap; clients use `{run.config_maps.content_type}`"
    )
