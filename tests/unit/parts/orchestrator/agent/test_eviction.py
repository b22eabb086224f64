"""The eviction manager evicts the pods that matter least."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING
from unittest.mock import AsyncMock, Mock

from decube.parts.orchestrator.agent.eviction import (
    _evict_pod_to_relieve_pressure,
    _needs_storage_limit_check,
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
        "metadata": {"namespace": "default", "name": name, "uid": name},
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


def test_hard_links_count_once(tmp_path: Path) -> None:
    (tmp_path / "file").write_bytes(b"x" * 100_000)
    (tmp_path / "link").hardlink_to(tmp_path / "file")
    assert 100_000 <= disk_usage_bytes(tmp_path) < 200_000


def test_a_terminating_pod_that_causes_the_pressure_goes_first() -> None:
    greedy = pod("greedy")
    greedy["metadata"]["deletionTimestamp"] = "2026-01-01T00:00:00Z"
    used = {("default", "greedy"): 10**9}
    assert first_pod_to_evict([pod("modest", "1Ki"), greedy], used, MEMORY_PRESSURE) is greedy


def test_critical_pods_are_not_evicted_for_storage_limits() -> None:
    pods = [pod("ordinary"), pod("system", priority=2_000_001_000)]
    for limited in pods:
        limited["spec"]["volumes"] = [{"name": "cache", "emptyDir": {"sizeLimit": "50"}}]
    assert list(map(_needs_storage_limit_check, pods)) == [True, False]


async def test_an_eviction_waits_for_its_pod_and_the_next_takes_another() -> None:
    pods = [pod("first"), pod("second", priority=1)]
    workers = [Mock(pod=victim, has_stopped=asyncio.Event()) for victim in pods]
    manager = Mock(workers=lambda: workers, list_non_static_pods=lambda: pods)
    node = Mock(runtime=Mock(list_stats=AsyncMock(return_value=[])))
    for worker in workers:
        asyncio.get_running_loop().call_soon(worker.has_stopped.set)
        await _evict_pod_to_relieve_pressure(node, PID_PRESSURE, manager)
        assert worker.has_stopped.is_set()
        assert manager.kill_pod.call_args.args[0] is worker.pod
