"""An idle agent with 50 pods stays within 80 MB of memory and 1 % of a core."""

from __future__ import annotations

import os
import time
from contextlib import suppress
from pathlib import Path
from typing import Final

import pytest
from tests.support.nodes.agent import Cluster, is_ready
from tests.support.nodes.containerd import IMAGE
from tests.support.nodes.machines import cluster_of_machines

from decube.kube.kinds import PODS

pytestmark = [pytest.mark.slow, pytest.mark.cold_start, pytest.mark.timeout(900)]

POD_COUNT: Final = 50
RESIDENT_BYTES_MAX: Final = 80 * 10**6
CORES_MAX: Final = 0.01
SETTLE_S, MEASURE_S = 15, 120


def test_an_idle_agent_is_small(tmp_path: Path) -> None:
    with cluster_of_machines(tmp_path, ("one",)) as cluster:
        start_pods(cluster)
        time.sleep(SETTLE_S)  # noqa: TID251 - idleness is what is measured
        pid = cluster.agents[0].pid
        before_s = cpu_time_s(pid)
        time.sleep(MEASURE_S)  # noqa: TID251
        cores, size = (cpu_time_s(pid) - before_s) / MEASURE_S, resident_bytes(pid)
        print(f"{cores:.2%} of a core, {size / 10**6:.1f} MB")  # noqa: T201
        cluster.delete_pods(*cluster.objects.list(PODS))
    assert cores <= CORES_MAX
    assert size <= RESIDENT_BYTES_MAX


def start_pods(cluster: Cluster) -> None:
    """Start pods with tokens, in applications of five that have a ConfigMap and a Secret."""
    for index in range(POD_COUNT):
        app = f"app-{index // 5}"
        for kind, field in (("ConfigMap", "data"), ("Secret", "stringData")):
            metadata = {"apiVersion": "v1", "kind": kind, "metadata": {"name": app}}
            cluster.objects.apply({**metadata, field: {"key": "value"}})
        volumes = [
            {"name": "settings", "configMap": {"name": app}},
            {"name": "keys", "secret": {"secretName": app}},
        ]
        mounts = [{"name": name, "mountPath": f"/{name}"} for name in ("settings", "keys")]
        cluster.run_pod(
            f"pod-{index}",
            containers=[{"name": "main", "image": IMAGE, "volumeMounts": mounts}],
            volumes=volumes,
            automountServiceAccountToken=True,
            terminationGracePeriodSeconds=0,
        )
        if index % 10 == 9:
            cluster.objects.wait_for_all(
                PODS, lambda pods: all(is_ready(pod["status"]) for pod in pods.values()), "ready"
            )


def cpu_time_s(pid: int) -> float:
    """Return the CPU time of a process and of its children that have ended."""
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return sum(map(int, fields[11:15])) / os.sysconf("SC_CLK_TCK")


def resident_bytes(pid: int) -> int:
    """Return the resident memory of a process and of its children."""
    pages = 0
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            parent = int((process / "stat").read_text().rpartition(")")[2].split()[1])
            if pid in (parent, int(process.name)):
                pages += int((process / "statm").read_text().split()[1])
    return pages * os.sysconf("SC_PAGE_SIZE")
