"""The sandbox of `decube plan`: its time and memory, from the first object to the report."""

from __future__ import annotations

import asyncio
import re
import resource
import time
from contextlib import suppress
from pathlib import Path

from tests.support.plan_clusters import NOW, Object, manifest, new_cluster, service, workload

from decube.plans.process import run_sandbox
from decube.plans.types import Apply, Drain, LoseMachine, PlanRequest
from tools.bench.figures import Bench, Section, amount, table

_REPLICAS = 10
_WORKLOADS_PER_NAMESPACE = 50
_SAMPLE_S = 0.25
_CLUSTERS = ((20, 500, "3 s"), (1000, 30_000, "30 s, 1,000 MB"))


def measure(bench: Bench) -> Section:
    """Plan a rollout, a drain and a loss in a small and in a large cluster."""
    rows = []
    for nodes, pods, target in _CLUSTERS[: 1 if bench.quick else None]:
        objects = new_cluster(nodes, _applications(pods // _REPLICAS), after_s=30)
        for what, change in (
            ("a new image", Apply(manifest=_in_team(workload("app-0", _REPLICAS, image="a:2"), 0))),
            ("a drain", Drain(node="new-1")),
            ("a lost machine", LoseMachine(node="new-1")),
        ):
            figures = asyncio.run(_plan(PlanRequest(changes=[change], now=NOW), objects))
            rows.append((f"{nodes:,} nodes, {pods:,} pods", what, *map(amount, figures), target))
    about = (
        f"Deployments of {_REPLICAS} pods, each with a Service. The memory is the highest sampled "
        "sum over the sandbox and its fork. Reading the objects from the store is not included."
    )
    head = ("cluster", "change", "time, s", "CPU time, s", "memory, MB", "target")
    return Section("Plans", about, lines=table(head, rows))


def _in_team(obj: Object, number: int) -> Object:
    obj["metadata"]["namespace"] = f"team-{number // _WORKLOADS_PER_NAMESPACE}"
    return obj


def _applications(count: int) -> list[Object]:
    teams = range(-(-count // _WORKLOADS_PER_NAMESPACE))
    return [manifest("v1", "Namespace", f"team-{team}") for team in teams] + [
        _in_team(obj, number)
        for number in range(count)
        for obj in (workload(f"app-{number}", _REPLICAS), service(f"app-{number}"))
    ]


async def _plan(request: PlanRequest, objects: list[bytes]) -> tuple[float, float, float]:
    start_s, start_cpu_s, peak_kib = time.monotonic(), _cpu_s_of_children(), 0
    planning = asyncio.create_task(run_sandbox(request, objects))
    while not planning.done():
        await asyncio.wait([planning], timeout=_SAMPLE_S)
        peak_kib = max(peak_kib, _memory_kib_of_descendants("self"))
    if not any(entry.category == "workload" for entry in planning.result().entries):
        raise RuntimeError("the plan has missed the change")
    return time.monotonic() - start_s, _cpu_s_of_children() - start_cpu_s, peak_kib * 1024 / 1e6


def _memory_kib_of_descendants(process: str) -> int:
    total = 0
    with suppress(OSError):
        for children in Path("/proc", process, "task").glob("*/children"):
            for child in children.read_text().split():
                sizes = re.findall(r"Pss: +(\d+)", Path("/proc", child, "smaps_rollup").read_text())
                total += sum(map(int, sizes[:1])) + _memory_kib_of_descendants(child)
    return total


def _cpu_s_of_children() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime
