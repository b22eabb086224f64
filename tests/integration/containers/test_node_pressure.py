"""Evictions of real pods. Only the agent sees a shortage: it has its own files in `/proc`."""

from __future__ import annotations

import subprocess
from contextlib import ExitStack
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.nodes.agent import Agent, Cluster
from tests.support.nodes.containerd import IMAGE
from tests.support.waiting import wait_until

from decube.kube.conditions import find_condition, is_condition_true
from decube.kube.kinds import NODES, PODS

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from tests.support.nodes.containerd import Containerd

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1200)]
WAIT_S_MAX = 600.0
"""A condition outlasts its cause by five minutes."""
MEMINFO = "MemTotal: 2000000 kB\nMemFree: 0 kB\nMemAvailable: {:7} kB\n"
LOADAVG = "0 0 0 1/{:05} 1\n"
# The agent's directory is a shared mount, so that containerd sees the volumes in it.
WITH_OWN_PROC_FILES = """#!/bin/sh
exec unshare --mount --propagation unchanged sh -ec '
  mount --make-rprivate /proc
  for name in meminfo loadavg sys/kernel/threads-max; do
    mount --bind {directory}/${{name##*/}} /proc/$name
  done
  exec "$@"' sh {program} "$@"
"""
BURSTABLE = {"resources": {"requests": {"memory": "64Mi"}}}


@pytest.fixture
def cluster(containerd: Containerd, tmp_path: Path) -> Iterator[Cluster]:
    (tmp_path / "meminfo").write_text(MEMINFO.format(1_000_000))
    (tmp_path / "loadavg").write_text(LOADAVG.format(100))
    (tmp_path / "threads-max").write_text("10000")
    with containerd.network.entered(), Cluster(tmp_path) as running, ExitStack() as ending:
        running.ensure_started()
        agent = Agent(running, containerd, "one", "127.0.0.1")
        wrapper = tmp_path / "agent.sh"
        wrapper.write_text(WITH_OWN_PROC_FILES.format(directory=tmp_path, program=agent.program))
        wrapper.chmod(0o700)
        agent.program, own = wrapper, agent.directory
        subprocess.run(["mount", "--bind", "--make-shared", own, own], check=True)
        ending.callback(subprocess.run, ["umount", "--recursive", own], check=True)
        ending.callback(containerd.remove_pods)
        agent.start()
        ending.callback(agent.stop)
        running.kubectl("create", "priorityclass", "high", "--value=1000")
        yield running


def overwrite(file: Path, text: str) -> None:
    """Replace a file's text with one of the same length, so that it is never empty."""
    with file.open("r+") as opened:
        opened.write(text)


def wait_for_evictions(cluster: Cluster, count: int) -> list[str]:
    """Return the names of the evicted pods, in the order of their evictions."""

    def evicted() -> list[str]:
        times = {
            name: find_condition(pod["status"]["conditions"], "DisruptionTarget")
            for name, pod in cluster.objects.list(PODS).items()
            if pod["status"]["phase"] == "Failed"
        }
        return sorted(times, key=lambda name: times[name]["lastTransitionTime"])

    wait_until(lambda: len(evicted()) == count, "the evictions", WAIT_S_MAX)
    return evicted()


def wait_for_pressure(cluster: Cluster, resource: str, *, is_present: bool) -> None:
    """Wait until the node has both the condition and the taint for a resource, or neither."""

    def holds() -> bool:
        node = cluster.objects.get(NODES, "one")
        taints = {taint["key"] for taint in node["spec"].get("taints", ())}
        is_tainted = f"node.kubernetes.io/{resource.lower()}-pressure" in taints
        is_true = is_condition_true(node["status"]["conditions"], f"{resource}Pressure")
        return is_true == is_tainted == is_present

    wait_until(holds, f"{resource}Pressure is {is_present}", WAIT_S_MAX)


def holding_memory(mib: int) -> dict[str, Any]:
    """Return the spec of a pod whose init container leaves a file in memory."""
    init = {
        "name": "init",
        "image": IMAGE,
        "command": ["fallocate", "-l", f"{mib}M", "/data/file"],
        "volumeMounts": [{"name": "data", "mountPath": "/data"}],
    }
    volume = {"name": "data", "emptyDir": {"medium": "Memory"}}
    return {"volumes": [volume], "initContainers": [init]}


def test_low_memory_evicts_in_order_and_keeps_best_effort_pods_away(cluster: Cluster) -> None:
    """The files that an exited container had left in memory did not count for its pod."""
    cluster.run_pod("within", **holding_memory(40), **BURSTABLE)
    cluster.run_pod("important", **holding_memory(40), priorityClassName="high")
    cluster.run_pod("small", "sh", "-c", "sleep 9999 | sleep 9999 | sleep 9999")
    cluster.run_pod("large", **holding_memory(20))
    cluster.wait_for_ready_pods("within", "important", "small", "large")
    overwrite(cluster.directory / "meminfo", MEMINFO.format(5000))
    assert wait_for_evictions(cluster, 4) == ["large", "small", "important", "within"]
    overwrite(cluster.directory / "meminfo", MEMINFO.format(1_000_000))
    message = cluster.pod("large")["status"]["message"]
    assert message.endswith("memory. Threshold quantity: 100Mi, available: 5000Ki.")
    cluster.wait_for_event("one", "EvictionThresholdMet: Attempting to reclaim memory")
    wait_for_pressure(cluster, "Memory", is_present=True)

    cluster.run_pod("best-effort", nodeName="one")
    cluster.run_pod("burstable", nodeName="one", **BURSTABLE)
    cluster.run_pod("waiting")
    assert "[MemoryPressure]" in cluster.wait_for_phase("best-effort", "Failed")["message"]
    cluster.wait_for_event("waiting", "FailedScheduling: .*taint")
    cluster.wait_for_ready_pods("burstable")
    wait_for_pressure(cluster, "Memory", is_present=False)
    cluster.wait_for_ready_pods("waiting", "burstable")


def test_low_pids_evict_in_order_and_keep_all_pods_away(cluster: Cluster) -> None:
    """Only `pid_max` counted, which systemd sets far above `threads-max`."""
    script = "for i in $(seq {}); do sleep 9999 & done; echo done; wait"
    cluster.run_pod("few")
    cluster.run_pod("important", "sh", "-c", script.format(60), priorityClassName="high")
    cluster.run_pod("many", "sh", "-c", script.format(30))
    cluster.wait_for_ready_pods("few", "important", "many")
    wait_until(lambda: "done" in cluster.logs("many"), "the processes run")
    overwrite(cluster.directory / "loadavg", LOADAVG.format(9900))
    assert wait_for_evictions(cluster, 3) == ["many", "few", "important"]
    wait_for_pressure(cluster, "PID", is_present=True)
    cluster.run_pod("burstable", nodeName="one", **BURSTABLE)
    assert "[PIDPressure]" in cluster.wait_for_phase("burstable", "Failed")["message"]
