"""The eviction manager evicts the pods that matter least."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.parts.orchestrator.agent.eviction import (
    first_pod_to_evict,
    storage_limit_eviction_message,
)
from decube.parts.orchestrator.agent.host_stats import disk_usage_bytes
from decube.parts.orchestrator.model.nodes import MEMORY_PRESSURE, PID_PRESSURE

if TYPE_CHECKING:
    from pathlib import Path

    from decube.parts.orchestrator.model.api import Pod, ResourceRequirements


def pod(name: str, requested: str = "0", priority: int = 0, phase: str = "Running") -> Pod:
    resources: ResourceRequirements = {"requests": {"memory": requested}}
    return {
        "metadata": {"namespace": "default", "name": name},
        "spec": {"priority": priority, "containers": [{"name": "a", "resources": resources}]},
        "status": {"phase": phase},
    }


def test_pods_go_in_the_order_of_what_they_use_and_matter() -> None:
    used = {("default", name): 100 for name in ("modest", "greedy", "important", "system")}
    sandboxes = [
        pod("system", priority=2_000_001_000),
        pod("ended", phase="Failed"),
        pod("important", priority=1000),
        pod("modest", "1Ki"),
        pod("greedy", "10"),
    ]
    order = []
    while (found := first_pod_to_evict(sandboxes, used, MEMORY_PRESSURE)) is not None:
        order.append(found["metadata"]["name"])
        sandboxes.remove(found)
    assert order == ["greedy", "important", "modest"]


def test_the_requests_of_sidecars_count() -> None:
    """A pod within its requests was evicted first, because only regular containers counted."""
    with_sidecar = pod("with-sidecar")
    with_sidecar["spec"]["initContainers"] = [
        {"name": "proxy", "restartPolicy": "Always", "resources": {"requests": {"memory": "1Ki"}}}
    ]
    greedy = pod("greedy", "10")
    used = {("default", "with-sidecar"): 100, ("default", "greedy"): 100}
    assert first_pod_to_evict([with_sidecar, greedy], used, MEMORY_PRESSURE) is greedy


def test_without_processes_the_least_important_pod_goes() -> None:
    sandboxes = [pod("important", priority=10), pod("other")]
    assert first_pod_to_evict(sandboxes, {}, PID_PRESSURE) is sandboxes[1]


def test_limits_of_storage_count_containers_and_volumes() -> None:
    target = pod("a")
    target["spec"]["containers"][0]["resources"] = {"limits": {"ephemeral-storage": "100"}}
    target["spec"]["volumes"] = [{"name": "cache", "emptyDir": {"sizeLimit": "50"}}]
    assert storage_limit_eviction_message(target, {"a": 50}, {"cache": 50}) == ""
    assert 'volume "cache"' in storage_limit_eviction_message(target, {}, {"cache": 51})
    assert "Container a" in storage_limit_eviction_message(target, {"a": 101}, {})
    assert "total limit" in storage_limit_eviction_message(target, {"a": 60}, {"cache": 50})
    assert storage_limit_eviction_message(pod("free"), {"a": 10**12}, {}) == ""


def test_the_use_of_a_directory_has_no_files_of_others(tmp_path: Path) -> None:
    (tmp_path / "own" / "deep").mkdir(parents=True)
    (tmp_path / "own" / "deep" / "file").write_bytes(b"x" * 100_000)
    (tmp_path / "other").mkdir()
    (tmp_path / "other" / "link").symlink_to(tmp_path / "own")
    assert disk_usage_bytes(tmp_path / "own", tmp_path / "missing") >= 100_000
    assert disk_usage_bytes(tmp_path / "other") < 100_000
