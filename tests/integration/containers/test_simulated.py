"""What only the simulated runtime can do: fail on request, and run pods without processes."""

from __future__ import annotations

import asyncio
import json
import signal
from pathlib import Path
from typing import TYPE_CHECKING

import pytest
import pytest_asyncio
from tests.support.nodes.containerd import IMAGE
from tests.support.nodes.simulated_runtime import SimulatedRuntime
from tests.support.waiting import WAIT_S_MAX, wait_until

from decube.cri.client import ContainerRuntime
from decube.cri.containerd_paths import listener_pid
from decube.cri.types import ContainerConfig, SandboxConfig
from decube.kit.errors import DecubeError, Unavailable

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from tests.support.nodes.containerd import Containerd

RUNTIMES = ("simulated",)
SLOW_PLUGIN = """#!/bin/sh
[ "$CNI_COMMAND" = ADD ] && sleep 1
test -e "$CNI_NETNS" && echo "$CNI_COMMAND" >>"$0.log"
"""


@pytest_asyncio.fixture
async def runtime(containerd: Containerd) -> AsyncIterator[ContainerRuntime]:
    client = ContainerRuntime(containerd.socket)
    yield client
    for pod in await client.list_sandboxes({}):
        await client.remove_sandbox(pod.id)
    await client.close()


async def test_calls_fail_on_request(
    runtime: ContainerRuntime, containerd: Containerd, tmp_path: Path
) -> None:
    """The file counts from its last change."""
    assert isinstance(containerd, SimulatedRuntime)
    pod = SandboxConfig(namespace="tests", name="one", uid="1", log_directory=tmp_path)
    containerd.faults.write_text("RunPodSandbox: {message: no address is left, times: 1}")
    with pytest.raises(DecubeError, match="no address is left"):
        await runtime.run_sandbox(pod)
    sandbox_id = await runtime.run_sandbox(pod)
    containerd.faults.write_text("StopPodSandbox: {code: UNAVAILABLE}")
    with pytest.raises(Unavailable, match="fails on request"):
        await runtime.stop_sandbox(sandbox_id)
    containerd.faults.unlink()
    await runtime.stop_sandbox(sandbox_id)


async def test_the_end_of_a_container_is_reported(
    runtime: ContainerRuntime, tmp_path: Path
) -> None:
    ends = runtime.watch_exits()
    first = asyncio.ensure_future(anext(ends))
    pod = SandboxConfig(namespace="tests", name="one", uid="1", log_directory=tmp_path)
    sandbox_id = await runtime.run_sandbox(pod)
    attempt = 0
    while not first.done():  # it may follow only after the first container has ended
        container = ContainerConfig(
            name="c", image=IMAGE, log_name="c.log", attempt=attempt, command=("true",)
        )
        await runtime.run_container(sandbox_id, pod, container)
        attempt += 1
        await asyncio.wait((first,), timeout=1)
    assert first.result() == "1"
    await ends.aclose()


async def test_a_sandbox_can_be_stopped_while_it_starts(
    runtime: ContainerRuntime, containerd: Containerd, tmp_path: Path
) -> None:
    """The stop broke the setup of its network, and both closed its namespaces."""
    plugin, network = tmp_path / "plugin", containerd.directory / "cni" / "00-slow.conf"
    plugin.write_text(SLOW_PLUGIN)
    plugin.chmod(0o755)
    network.write_text(json.dumps({"type": str(plugin)}))
    pod = SandboxConfig(namespace="tests", name="one", uid="1", log_directory=tmp_path)
    starting = asyncio.ensure_future(runtime.run_sandbox(pod))
    try:
        while not starting.done():
            for sandbox in await runtime.list_sandboxes({}):
                await runtime.stop_sandbox(sandbox.id)
        await runtime.remove_sandbox(await starting)
    finally:
        network.unlink()
    assert plugin.with_suffix(".log").read_text().split() == ["ADD", "DEL"]
    assert not await runtime.list_sandboxes({})


async def test_exec_has_default_signals_and_leaks_no_descriptors(
    runtime: ContainerRuntime, containerd: Containerd, tmp_path: Path
) -> None:
    pod = SandboxConfig(namespace="tests", name="one", uid="1", log_directory=tmp_path)
    config = ContainerConfig(name="c", image=IMAGE, log_name="c.log")
    container = await runtime.run_container(await runtime.run_sandbox(pod), pod, config)
    code, _ = await runtime.exec_sync(container, ("sh", "-c", "kill -PIPE $$"), WAIT_S_MAX)
    assert code == 128 + signal.SIGPIPE

    def count_descriptors() -> int:
        return len(list(Path(f"/proc/{listener_pid(containerd.socket)}/fd").iterdir()))

    before = count_descriptors()
    for _ in range(3):
        with pytest.raises(DecubeError, match="not found"):
            await runtime.exec_sync(container, ("missing",), WAIT_S_MAX)
    wait_until(lambda: count_descriptors() <= before, "the descriptors are closed")
