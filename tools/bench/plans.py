"""`decube plan` against a server with simulated nodes: its time and memory, including the copy."""

from __future__ import annotations

import asyncio
import json
import os
import re
import resource
import statistics
import subprocess
import time
from contextlib import suppress
from pathlib import Path

from tests.support.orchestrator.server import Orchestrator
from tests.support.plan_clusters import Object, manifest, service, workload

from decube.client.kubernetes.client import KubernetesClient
from decube.client.kubernetes.kubeconfig import load_client_config
from decube.kube import kinds
from tools.bench.figures import MET, MISSED, Bench, Section, amount, table
from tools.servers import DECUBE

_REPLICAS = 10
_WORKLOADS_PER_NAMESPACE = 50
_SAMPLE_S = 0.25
_ROLLOUT_S_MAX = 600
_CLUSTERS = ((20, 500, 3), (1000, 30_000, 30))
"""Nodes, pods, and the target in seconds."""
_TARGET_MB = 1000
_ABOUT = (
    "The whole command, from its start to its report, against a server with simulated nodes and "
    f"Deployments of {_REPLICAS} pods, each with a Service. The CPU time is that of the command, "
    "the server and the sandbox. The memory is the highest sampled sum over the sandbox, its fork, "
    "and the growth of the server."
)


def measure(bench: Bench) -> Section:
    """Plan a rollout, a drain and a loss in a small and in a large cluster."""
    rows = []
    for nodes, pods, target_s in _CLUSTERS[: 1 if bench.quick else None]:
        (directory := bench.directory / f"plans-{nodes}").mkdir()
        (file := directory / "app.json").write_text(
            json.dumps(workload("app-0", _REPLICAS, image="a:2"))
        )
        with Orchestrator(directory) as server:
            server.ensure_started()
            with server.simulated_nodes(nodes):
                asyncio.run(_create_applications(server.kubeconfig, pods // _REPLICAS))
                for what, options in (
                    ("a new image", ("-f", str(file), "-n", "team-0", "--force-conflicts")),
                    ("a drain", ("--drain", "simulated-0")),
                    ("a lost machine", ("--lose", "simulated-0")),
                ):
                    rounds = [_plan(server, options) for _ in range(bench.rounds)]
                    time_s, cpu_s, memory_mb = map(statistics.median, zip(*rounds, strict=True))
                    verdict = MET if time_s <= target_s and memory_mb <= _TARGET_MB else MISSED
                    figures = map(amount, (time_s, cpu_s, memory_mb))
                    target = f"{target_s} s, {_TARGET_MB:,} MB: {verdict}"
                    rows.append((f"{nodes:,} nodes, {pods:,} pods", what, *figures, target))
                    print(" ", *rows[-1], flush=True)
    head = ("cluster", "change", "time, s", "CPU time, s", "memory, MB", "target")
    return Section("Plans", _ABOUT, lines=table(head, rows))


async def _create_applications(kubeconfig: Path, count: int) -> None:
    api = KubernetesClient(load_client_config(kubeconfig))
    for first in range(0, count, _WORKLOADS_PER_NAMESPACE):
        team = f"team-{first // _WORKLOADS_PER_NAMESPACE}"
        await api.create(kinds.NAMESPACES, "", manifest("v1", "Namespace", team))
        for number in range(first, min(count, first + _WORKLOADS_PER_NAMESPACE)):
            await api.create(kinds.DEPLOYMENTS, team, workload(f"app-{number}", _REPLICAS))
            await api.create(kinds.SERVICES, team, service(f"app-{number}"))
        async with asyncio.timeout(_ROLLOUT_S_MAX):
            path = kinds.DEPLOYMENTS.path(team)
            while not all(map(_is_available, (await api.call("GET", path))["items"])):  # noqa: ASYNC110
                await asyncio.sleep(_SAMPLE_S)
    api.close()


def _is_available(deployment: Object) -> bool:
    return bool(deployment["status"].get("availableReplicas") == _REPLICAS)


def _plan(server: Orchestrator, options: tuple[str, ...]) -> tuple[float, float, float]:
    """Run the command, and return its seconds, the CPU seconds, and the megabytes."""
    environment = os.environ | {"DECUBE_ADDRESS": server.rest_address, "KUBECONFIG": ""}
    report, pid = server.directory / "report.json", str(server.pid)
    before_kib = peak_kib = _memory_kib_with_descendants(pid)
    start_s, start_cpu_s = time.monotonic(), _cpu_s(pid)
    command = [DECUBE, "plan", *options, "-o", "json"]
    with (
        report.open("w") as output,
        subprocess.Popen(command, env=environment, stdout=output) as running,
    ):
        while running.poll() is None:
            peak_kib = max(peak_kib, _memory_kib_with_descendants(pid))
            with suppress(subprocess.TimeoutExpired):
                running.wait(_SAMPLE_S)
    time_s, cpu_s = time.monotonic() - start_s, _cpu_s(pid) - start_cpu_s
    entries = json.loads(report.read_text())["entries"]
    if not any(entry["category"] == "workload" for entry in entries):
        raise RuntimeError("the plan has missed the change")
    return time_s, cpu_s, (peak_kib - before_kib) * 1024 / 1e6


def _memory_kib_with_descendants(process: str) -> int:
    total = 0
    with suppress(OSError):
        sizes = re.findall(r"Pss: +(\d+)", Path("/proc", process, "smaps_rollup").read_text())
        total += sum(map(int, sizes[:1]))
        for children in Path("/proc", process, "task").glob("*/children"):
            total += sum(map(_memory_kib_with_descendants, children.read_text().split()))
    return total


def _cpu_s(server: str) -> float:
    """Return the CPU time of the server, and of its and our children that have ended."""
    ticks = Path("/proc", server, "stat").read_text().rpartition(")")[2].split()[11:15]
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return sum(map(int, ticks)) / os.sysconf("SC_CLK_TCK") + usage.ru_utime + usage.ru_stime
