"""The sources of the usage that an agent reports."""

from __future__ import annotations

from contextlib import AsyncExitStack
from typing import TYPE_CHECKING

from tests.support.nodes.containerd import IMAGE

from decube.agent.resource_metrics import sample_container_usage
from decube.agent.runtime.cri_config import POD_NAME_LABEL, POD_UID_LABEL
from decube.cri.cgroups import PodCgroup
from decube.cri.client import ContainerRuntime
from decube.cri.types import ContainerConfig, SandboxConfig
from decube.kit.clock import ManualClock
from decube.kit.ids import RandomIds

if TYPE_CHECKING:
    from pathlib import Path

    from tests.support.nodes.containerd import Containerd


async def test_the_runtime_reports_only_on_containers_outside_the_cgroups_of_pods(
    containerd: Containerd, tmp_path: Path
) -> None:
    """Its stats, every 10 seconds, made the shims of 20 pods 10 MB larger."""
    runtime, clock = ContainerRuntime(containerd.socket), ManualClock()

    async def run_pod(name: str, *, has_cgroup: bool) -> str:
        uid = RandomIds().uid()
        cgroup, labels = PodCgroup(uid), {POD_NAME_LABEL: name, POD_UID_LABEL: uid}
        pod = SandboxConfig(
            namespace="tests",
            name=name,
            uid=uid,
            log_directory=tmp_path / name,
            cgroup_parent=cgroup.name("cgroupfs") if has_cgroup else "",
        )
        cleanup.callback(cgroup.remove)
        sandbox_id = await runtime.run_sandbox(pod)
        cleanup.push_async_callback(runtime.remove_sandbox, sandbox_id)
        container = ContainerConfig(name="c", image=IMAGE, log_name="c.log", labels=labels)
        return await runtime.run_container(sandbox_id, pod, container)

    async with AsyncExitStack() as cleanup:
        cleanup.push_async_callback(runtime.close)
        inside = await run_pod("inside", has_cgroup=True)
        outside = await run_pod("outside", has_cgroup=False)
        samples = await sample_container_usage(runtime, clock)
    # The runtime has a clock of its own.
    assert samples[inside].time_ns == clock.now().timestamp() * 10**9 != samples[outside].time_ns
    assert min(*samples[inside].usage, *samples[outside].usage) > 0
