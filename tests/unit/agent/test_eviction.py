"""The eviction manager evicts the pods that matter least."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING
from unittest.mock import AsyncMock, Mock, patch

import pytest
from tests.unit.agent.runtime.test_plan import instance

from decube.agent.eviction import (
    NodePressureTracker,
    _evict_pod_to_relieve_pressure,
    _needs_storage_limit_check,
    evict_pods_over_storage_limits,
    evict_pods_under_node_pressure,
    first_pod_to_evict,
    storage_limit_eviction_message,
)
from decube.agent.host_stats import Shortage, disk_usage_bytes
from decube.agent.runtime.cri_config import CONTAINER_NAME_LABEL, POD_UID_LABEL
from decube.cri.cgroup_stats import CgroupReader
from decube.kit.clock import ManualClock
from decube.kit.errors import Unavailable

if TYPE_CHECKING:
    from contextlib import AbstractContextManager
    from pathlib import Path

    from decube.kube.api import Pod, ResourceRequirements


def pod(name: str, requested: str = "0", priority: int = 0, phase: str = "Running") -> Pod:
    resources: ResourceRequirements = {"requests": {"memory": requested}}
    return {
        "metadata": {"namespace": "default", "name": name, "uid": name},
        "spec": {"priority": priority, "containers": [{"name": "a", "resources": resources}]},
        "status": {"phase": phase},
    }


def test_pods_go_in_the_order_of_what_they_use_and_matter() -> None:
    used = dict.fromkeys(("modest", "greedy", "important", "system"), 100)
    sandboxes = [
        pod("system", priority=2_000_001_000),
        pod("ended", phase="Failed"),
        pod("important", priority=1000),
        pod("modest", "1Ki"),
        pod("greedy", "10"),
    ]
    order = []
    while (found := first_pod_to_evict(sandboxes, used, "memory")) is not None:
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
    used = {"with-sidecar": 100, "greedy": 100}
    assert first_pod_to_evict([with_sidecar, greedy], used, "memory") is greedy


def test_without_processes_the_least_important_pod_goes() -> None:
    sandboxes = [pod("important", priority=10), pod("other")]
    assert first_pod_to_evict(sandboxes, {}, "pids") is sandboxes[1]


def test_limits_of_storage_count_containers_and_volumes() -> None:
    target = pod("a")
    target["spec"]["containers"][0]["resources"] = {"limits": {"ephemeral-storage": "100"}}
    target["spec"]["volumes"] = [{"name": "cache", "emptyDir": {"sizeLimit": "50"}}]
    assert storage_limit_eviction_message(target, {"a": 50}, {"cache": 50}) == ""
    assert 'volume "cache"' in storage_limit_eviction_message(target, {}, {"cache": 51})
    assert "Container a" in storage_limit_eviction_message(target, {"a": 101}, {})
    assert "total limit" in storage_limit_eviction_message(target, {"a": 60}, {"cache": 50})
    assert storage_limit_eviction_message(pod("free"), {"a": 10**12}, {}) == ""
    target["spec"]["initContainers"] = [
        {"name": "init", "resources": {"limits": {"ephemeral-storage": "10"}}}
    ]
    assert storage_limit_eviction_message(target, {"init": 50}, {}) == ""
    assert "containers 100." in storage_limit_eviction_message(target, {"a": 55}, {"cache": 50})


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
    used = {"greedy": 10**9}
    assert first_pod_to_evict([pod("modest", "1Ki"), greedy], used, "memory") is greedy


def test_critical_pods_are_not_evicted_for_storage_limits() -> None:
    pods = [pod("initializing", phase="Pending"), pod("system", priority=2_000_001_000)]
    for limited in pods:
        limited["spec"]["volumes"] = [{"name": "cache", "emptyDir": {"sizeLimit": "50"}}]
    assert list(map(_needs_storage_limit_check, pods)) == [True, False]


async def test_an_eviction_waits_for_its_pod_and_the_next_takes_another() -> None:
    pods = [pod("first"), pod("second", priority=1)]
    workers = [Mock(pod=victim, has_stopped=asyncio.Event()) for victim in pods]
    manager = Mock(list_pod_workers=lambda: workers, list_non_static_pods=lambda: pods)
    node = Mock(runtime=Mock(list_stats=AsyncMock(return_value=[])))
    for worker in workers:
        asyncio.get_running_loop().call_soon(worker.has_stopped.set)
        await _evict_pod_to_relieve_pressure(node, Shortage("pids", 2, 1), manager)
        assert worker.has_stopped.is_set()
        assert manager.kill_pod.call_args.args[0] is worker.pod


def disk(*, free_blocks: int = 50, free_inodes: int = 50) -> Mock:
    return Mock(
        f_frsize=4096, f_blocks=100, f_bavail=free_blocks, f_files=100, f_favail=free_inodes
    )


async def test_a_condition_outlasts_its_cause_by_five_minutes(tmp_path: Path) -> None:
    clock = ManualClock()
    pressure = NodePressureTracker(tmp_path, clock)
    with patch("os.statvfs", return_value=disk(free_blocks=1)):
        pressure.check_eviction_thresholds()
    with patch("os.statvfs", return_value=disk()):
        await clock.advance(299)
        assert "DiskPressure" not in pressure.check_eviction_thresholds()
        assert "DiskPressure" in pressure.node_conditions()
        await clock.advance(2)
        assert "DiskPressure" not in pressure.node_conditions()


def manager_of(*pods: Pod) -> Mock:
    has_stopped = Mock(is_set=lambda: False, wait=AsyncMock())
    workers = [Mock(pod=running, has_stopped=has_stopped) for running in pods]
    return Mock(
        list_pod_workers=lambda: workers, list_non_static_pods=lambda: pods, list_terminal_pods=list
    )


async def check_once(directory: Path, runtime: Mock, manager: Mock, remove_images: Mock) -> Mock:
    node = Mock(runtime=runtime, config=Mock(log_root=directory))
    node.clock.sleep = AsyncMock(side_effect=[None, EOFError])
    node.last_logs.record = AsyncMock()
    node.read_pod_runtime_state = AsyncMock(
        side_effect=lambda uid: Mock(containers=[instance(uid, "exited")])
    )
    node.volumes.pod_volume_directory = lambda _, name: directory / name
    pressure = NodePressureTracker(directory, ManualClock())
    with pytest.raises(EOFError):
        await evict_pods_under_node_pressure(node, pressure, manager, remove_images)
    return node


def kernel_files(**texts: str) -> AbstractContextManager[object]:
    """Replace files of `/proc` by their names. By default, the host lacks nothing."""
    meminfo = "MemTotal: 2000000 kB\nMemAvailable: 1000000 kB"
    files = {"meminfo": meminfo, "loadavg": "0 0 0 1/960 1", "pid_max": "4194304"}
    files |= {"threads_max": "100000", **texts}
    return patch("pathlib.Path.read_text", lambda path: files[path.name.replace("-", "_")])


@pytest.mark.parametrize("gc_error", [None, Unavailable("no space left on device")])
async def test_the_pod_with_most_files_goes_when_inodes_are_low(
    tmp_path: Path, gc_error: Exception | None
) -> None:
    """The pod with most bytes went, and none at all if image GC failed."""
    large, many = pod("large"), pod("many")
    for name, owner, sizes in (("large", large, [100_000]), ("many", many, [0, 0, 0])):
        owner["spec"]["volumes"] = [{"name": name, "emptyDir": {}}]
        (tmp_path / name).mkdir()
        for number, size in enumerate(sizes):
            (tmp_path / name / str(number)).write_bytes(b"x" * size)
    manager = manager_of(large, many)
    with patch("os.statvfs", return_value=disk(free_inodes=1)):
        await check_once(tmp_path, AsyncMock(), manager, AsyncMock(side_effect=gc_error))
    victim, request = manager.kill_pod.call_args.args
    assert victim is many
    assert request.message.endswith("inodes. Threshold quantity: 5, available: 1.")


@pytest.mark.parametrize(
    ("files", "message"),
    [
        ({"pid_max": "1000"}, "pids. Threshold quantity: 50, available: 40."),
        ({"threads_max": "1000"}, "pids. Threshold quantity: 50, available: 40."),
        (
            {"meminfo": "MemTotal: 2000000 kB\nMemAvailable: 5000 kB"},
            "memory. Threshold quantity: 100Mi, available: 5000Ki.",
        ),
    ],
)
async def test_the_pod_whose_cgroup_uses_most_goes(
    tmp_path: Path, files: dict[str, str], message: str
) -> None:
    """`threads-max` was ignored, and so were the files that exited containers left in memory."""
    manager = manager_of(pod("modest"), greedy := pod("greedy"))

    def read_stats(cgroup: CgroupReader) -> Mock:
        used = 1000 if "greedy" in cgroup.path else 1
        return Mock(threads=used, working_set_bytes=used)

    with (
        kernel_files(**files),
        patch("os.statvfs", return_value=disk()),
        patch.object(CgroupReader, "read_stats", read_stats),
    ):
        node = await check_once(tmp_path, AsyncMock(), manager, AsyncMock())
    victim, request = manager.kill_pod.call_args.args
    assert victim is greedy
    assert request.message == f"The node was low on resource: {message}"
    assert node.events.record_node_event.call_args.args[0] == "EvictionThresholdMet"


async def test_the_memory_of_a_pod_without_a_cgroup_is_that_of_its_containers(
    tmp_path: Path,
) -> None:
    manager, runtime = manager_of(pod("modest"), greedy := pod("greedy")), AsyncMock()
    runtime.list_stats.return_value = [Mock(labels={POD_UID_LABEL: "greedy"}, memory_bytes=1)]
    with (
        kernel_files(meminfo="MemTotal: 2000000 kB\nMemAvailable: 1 kB"),
        patch("os.statvfs", return_value=disk()),
        patch.object(CgroupReader, "read_stats", return_value=None),
    ):
        await check_once(tmp_path, runtime, manager, AsyncMock())
    assert manager.kill_pod.call_args.args[0] is greedy


async def test_containers_of_finished_pods_go_before_running_pods(tmp_path: Path) -> None:
    """A completed Job that had filled the disk cost all running pods."""
    manager, runtime, full = manager_of(pod("web")), AsyncMock(), disk(free_blocks=1)
    manager.list_terminal_pods = lambda: [pod("job", phase="Succeeded")]
    runtime.list_containers.return_value = [
        instance(uid, "exited", labels={POD_UID_LABEL: uid}) for uid in ("web", "job")
    ]
    runtime.remove_container.side_effect = lambda _: full.configure_mock(f_bavail=50)
    with patch("os.statvfs", return_value=full):
        node = await check_once(tmp_path, runtime, manager, AsyncMock())
    manager.kill_pod.assert_not_called()
    node.last_logs.record.assert_awaited_once()
    runtime.remove_container.assert_awaited_once_with("job-0")


@pytest.mark.parametrize(("running_bytes", "is_evicted"), [(60, False), (101, True)])
async def test_exited_containers_do_not_count_against_storage_limits(
    tmp_path: Path, running_bytes: int, *, is_evicted: bool
) -> None:
    """A pod was evicted for the files of its container's previous run, or of an init container."""
    limited, runtime = pod("web"), AsyncMock()
    limited["spec"]["containers"][0]["resources"] = {"limits": {"ephemeral-storage": "100"}}
    limited["spec"]["initContainers"] = [{"name": "init"}]
    (log := tmp_path / "default_web_web/init/0.log").parent.mkdir(parents=True)
    log.write_bytes(b"x" * 10_000)
    sizes = [
        (instance("init", "exited"), 500),
        (instance("a", "exited"), 60),
        (instance("a", attempt=1), running_bytes),
    ]
    runtime.list_containers.return_value = [item for item, _ in sizes]
    runtime.list_stats.return_value = [
        Mock(
            id=item.id,
            labels={POD_UID_LABEL: "web", CONTAINER_NAME_LABEL: item.name},
            disk_bytes=size,
        )
        for item, size in sizes
    ]
    node, manager = Mock(runtime=runtime, config=Mock(log_root=tmp_path)), manager_of(limited)
    node.clock.sleep = AsyncMock(side_effect=[None, EOFError])
    with pytest.raises(EOFError):
        await evict_pods_over_storage_limits(node, manager)
    assert manager.kill_pod.called is is_evicted
