"""A pod's allocation knows what its containers lack, also after a restart of the agent."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from decube.agent.pods.allocation import AllocationCheckpointFile
from decube.agent.runtime.state import PodRuntimeState
from decube.cri.types import ContainerInstance, Resources
from decube.kube.resize import resources_by_container

if TYPE_CHECKING:
    from pathlib import Path


def pod(memory: str) -> dict[str, Any]:
    policy = [{"resourceName": "memory", "restartPolicy": "RestartContainer"}]
    resources = {"limits": {"memory": memory}}
    containers = [
        {"name": "a", "resources": resources},
        {"name": "b", "resources": resources, "resizePolicy": policy},
    ]
    return {"metadata": {}, "spec": {"containers": containers}}


def running(*ids: str) -> PodRuntimeState:
    instances = [
        ContainerInstance(
            id=item,
            sandbox_id="",
            name=item[0],
            attempt=int(item[1]),
            state="running",
            annotations={},
        )
        for item in ids
    ]
    return PodRuntimeState([], instances)


def test_a_resize_in_progress_survives_and_can_be_replaced(tmp_path: Path) -> None:
    allocation = AllocationCheckpointFile(tmp_path).read(pod("20"))
    allocation.allocate_and_plan_resize(pod("10"), running("a0", "b0"))
    AllocationCheckpointFile(tmp_path).write(allocation)
    allocation = AllocationCheckpointFile(tmp_path).read(pod("99"))
    assert allocation.resources == resources_by_container(pod("10"))
    assert allocation.actuated_resources() == resources_by_container(pod("20"))
    assert allocation.resize.restarting == {"b0"}
    assert allocation.resize.pod_limits_during_resize(Resources(memory_bytes=20)).memory_bytes == 40
    allocation.allocate_and_plan_resize(pod("20"), running("a0", "b1"))
    assert (allocation.resize.outdated.keys(), allocation.resize.restarting) == ({"b1"}, {"b1"})
    allocation.drop_exited_containers_from_resize(running("a0", "b2"))
    assert allocation.actuated_resources() == resources_by_container(pod("20"))


def test_a_damaged_file_means_that_the_spec_is_allocated(tmp_path: Path) -> None:
    (tmp_path / "allocation.json").touch()
    assert AllocationCheckpointFile(tmp_path).read(pod("20")).resources == resources_by_container(
        pod("20")
    )
