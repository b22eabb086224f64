"""The client-go load on replicated control planes, whose clients use all three servers."""

from __future__ import annotations

import shutil
import time
from statistics import median

from tools.bench import kubesim, planes
from tools.bench.figures import Bench, Section, amount, table

ABOUT = """\
Three servers with `store.backend: cluster`, beside three kube-apiservers with one controller
manager and one scheduler. Each side has three members of etcd, without TLS between them. The
[client-go load](#orchestrator-with-client-go) has {nodes:,} nodes and {pods:,} pods, and its
connections go to the servers in turn. All processes share one machine: this shows the CPU time of
replication, but neither a network's latency nor the capacity of three machines. CPU time and
resident memory are sums over all servers and etcd. DeCube's etcd keeps fewer Raft entries."""
HEAD = ("", planes.KUBERNETES, "DeCube", "ratio")
NODES, PODS, DEPLOYMENTS = 100, 1000, 21
DURATION_MS = 10_000


def measure(bench: Bench) -> Section:
    """Measure the control planes in turns."""
    starts = (planes.three_kubernetes_servers, planes.three_decube_servers)
    rounds = [[_run(bench, start) for start in starts] for _ in range(bench.rounds)]
    rows = []
    for what in rounds[0][0]:
        peer, own = (median(run[what] for run in runs) for runs in zip(*rounds, strict=True))
        rows.append((what, amount(peer), amount(own), f"**{own / peer:.2f}x**"))
    about = ABOUT.format(nodes=bench.sized(NODES), pods=bench.sized(PODS))
    return Section("Three servers", about, lines=table(HEAD, rows))


def _run(bench: Bench, start: planes.Start) -> dict[str, float]:
    directory, duration_ms = bench.directory / "three_servers", bench.sized(DURATION_MS)
    shutil.rmtree(directory, ignore_errors=True)
    with start(directory) as plane, kubesim.cluster(plane, bench.sized(NODES)) as cluster:
        time.sleep(duration_ms / 1000)  # noqa: TID251 - until the controllers have started
        idle_percent = planes.share_of_a_core(plane, duration_ms / 1000)
        deployments = cluster.load("deploy", times=DEPLOYMENTS, keep=True)
        pods = cluster.load("schedule", pods=bench.sized(PODS), keep=True)
        memory_mib = plane.memory_mib()
        config_maps = cluster.load("create", keep=True, **{"for": f"{duration_ms}ms"})
    figures = {
        "pods per second": pods.rate,
        "CPU per pod, without its deletion, ms": pods.server_cpu_ms,
        "ConfigMap creates per second": config_maps.rate,
        "one replica, request to Running, ms": deployments.p50_ms,
        "memory with the pods, MiB": memory_mib,
        "CPU with only the nodes, % of a core": idle_percent,
    }
    print(f"  {start.__name__}: {figures}", flush=True)
    return figures
