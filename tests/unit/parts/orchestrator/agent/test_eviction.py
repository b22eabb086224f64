"""A full machine ends the pods that matter least."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from decube.parts.orchestrator.agent.eviction import MEMORY, PIDS, excess, first_to_go
from decube.parts.orchestrator.agent.host_stats import used_bytes
from decube.parts.orchestrator.agent.runtime.plan import Stop, StopPod, plan
from decube.parts.orchestrator.agent.runtime.state import Runs

from .runtime.test_plan import HEALTHY, NOW_NS, run, sandbox

if TYPE_CHECKING:
    from pathlib import Path


def pod(name: str, requested: str = "0", priority: int = 0, **status: str) -> dict[str, Any]:
    resources = {"requests": {"memory": requested}}
    return {
        "metadata": {"namespace": "default", "name": name},
        "spec": {"priority": priority, "containers": [{"name": "a", "resources": resources}]},
        "status": status,
    }


def test_pods_go_in_the_order_of_what_they_use_and_matter() -> None:
    used = {("default", name): 100 for name in ("modest", "greedy", "important", "system")}
    pods = [
        pod("system", priority=2_000_001_000),
        pod("ended", phase="Failed"),
        pod("important", priority=1000),
        pod("modest", "1Ki"),
        pod("greedy", "10"),
    ]
    order = []
    while (found := first_to_go(pods, used, MEMORY)) is not None:
        order.append(found["metadata"]["name"])
        pods.remove(found)
    assert order == ["greedy", "important", "modest"]


def test_a_pod_that_was_ended_stops_whatever_its_policy() -> None:
    item = {**pod("a", phase="Failed"), "spec": {"containers": [{"name": "a"}]}}
    steps = plan(item, Runs([sandbox()], [run("a")]), lambda _: HEALTHY, NOW_NS).steps
    assert isinstance(steps[0], Stop)
    steps = plan(item, Runs([sandbox()], [run("a", "exited")]), lambda _: HEALTHY, NOW_NS).steps
    assert isinstance(steps[0], StopPod)


def test_without_processes_the_least_important_pod_goes() -> None:
    pods = [pod("important", priority=10), pod("other")]
    assert first_to_go(pods, {}, PIDS) is pods[1]


def test_limits_of_storage_count_containers_and_volumes() -> None:
    item = pod("a")
    item["spec"]["containers"][0]["resources"] = {"limits": {"ephemeral-storage": "100"}}
    item["spec"]["volumes"] = [{"name": "cache", "emptyDir": {"sizeLimit": "50"}}]
    assert excess(item, {"a": 50}, {"cache": 50}) == ""
    assert 'volume "cache"' in excess(item, {}, {"cache": 51})
    assert "Container a" in excess(item, {"a": 101}, {})
    assert "total limit" in excess(item, {"a": 60}, {"cache": 50})
    assert excess(pod("free"), {"a": 10**12}, {}) == ""


def test_the_use_of_a_directory_has_no_files_of_others(tmp_path: Path) -> None:
    (tmp_path / "own" / "deep").mkdir(parents=True)
    (tmp_path / "own" / "deep" / "file").write_bytes(b"x" * 100_000)
    (tmp_path / "other").mkdir()
    (tmp_path / "other" / "link").symlink_to(tmp_path / "own")
    assert used_bytes(tmp_path / "own", tmp_path / "missing") >= 100_000
    assert used_bytes(tmp_path / "other") < 100_000
