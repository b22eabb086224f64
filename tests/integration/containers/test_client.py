"""The client of the CRI with containerd, and with the simulated runtime."""

from __future__ import annotations

import asyncio
from dataclasses import replace
from typing import TYPE_CHECKING

import pytest
import pytest_asyncio
from tests.support.nodes.containerd import IMAGE
from tests.support.waiting import WAIT_S_MAX

from decube.cri.client import ContainerRuntime
from decube.cri.logs import LogFile
from decube.cri.types import ContainerConfig, ContainerExit, Resources, SandboxConfig
from decube.kit.errors import DecubeError, NotFound, Unavailable

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

    from tests.support.nodes.containerd import Containerd

RUNTIMES = ("containerd", "simulated")


@pytest_asyncio.fixture
async def runtime(containerd: Containerd) -> AsyncIterator[ContainerRuntime]:
    client = ContainerRuntime(containerd.socket)
    yield client
    for pod in await client.list_sandboxes({}):
        await client.remove_sandbox(pod.id)
    await client.close()


def pod_in(directory: Path) -> SandboxConfig:
    return SandboxConfig(
        namespace="tests", name="one", uid="1", log_directory=directory, labels={"a": "b"}
    )


async def run(
    runtime: ContainerRuntime, directory: Path, *command: str, **fields: object
) -> tuple[ContainerExit, bytes]:
    """Run a container to its end, and return its log, too."""
    pod = pod_in(directory)
    sandbox_id = await runtime.run_sandbox(pod)
    container = ContainerConfig(name="c", image=IMAGE, log_name="c.log", command=command, **fields)  # type: ignore[arg-type]
    container_id = await runtime.run_container(sandbox_id, pod, container)
    async with asyncio.timeout(WAIT_S_MAX):
        while (ended := await runtime.get_container_exit(container_id)) is None:  # noqa: ASYNC110 - no event
            await asyncio.sleep(0.01)
    log = LogFile(directory / "c.log")
    text = log.read()
    log.close()
    await runtime.remove_sandbox(sandbox_id)
    return ended, text


async def test_output_exit_code_and_environment(runtime: ContainerRuntime, tmp_path: Path) -> None:
    script = "echo $NAME; printf 'no end'; exit 3"
    ended, log = await run(runtime, tmp_path, "sh", "-c", script, environment={"NAME": "Ann\nB"})
    assert (ended, log) == (ContainerExit(3, is_out_of_memory=False, message=""), b"Ann B\nno end")


async def test_pods_with_large_annotations_are_listed(
    runtime: ContainerRuntime, tmp_path: Path
) -> None:
    """A list above gRPC's default of 4 MiB failed, so that an agent saw none of its pods."""
    pod = replace(pod_in(tmp_path), annotations={"a": "x" * 1_500_000})
    for number in range(3):
        await runtime.run_sandbox(replace(pod, uid=str(number)))
    assert len(await runtime.list_sandboxes({})) == 3


async def test_limits_and_protections(runtime: ContainerRuntime, tmp_path: Path) -> None:
    """Root in a container must not change the machine through /proc."""
    script = "exec 2>&1; echo 1 > /proc/sys/vm/swappiness; wc -c < /proc/interrupts"
    ended, log = await run(runtime, tmp_path, "sh", "-c", script)
    assert log.endswith(b"/vm/swappiness: Read-only file system\n0\n")
    script = "x=$(head -c 60000000 /dev/zero | tr '\\0' x); echo ${#x}"
    limits = Resources(memory_bytes=20 << 20, cpus=0.5)
    ended, _ = await run(runtime, tmp_path, "sh", "-c", script, resources=limits)
    assert ended.is_out_of_memory


async def test_images_are_pulled_or_denied(
    runtime: ContainerRuntime, containerd: Containerd
) -> None:
    image = f"{containerd.registry}/other:1"
    assert not await runtime.images.find(image)
    await runtime.images.pull(image)
    assert await runtime.images.find(image)
    with pytest.raises(NotFound, match="not found"):
        await runtime.images.pull(f"{containerd.registry}/tool:2")
    with pytest.raises(DecubeError, match="401 Unauthorized"):
        await runtime.images.pull(f"{containerd.registry}/private:1")


async def test_stopping_waits_for_the_grace(runtime: ContainerRuntime, tmp_path: Path) -> None:
    pod = pod_in(tmp_path)
    sandbox_id = await runtime.run_sandbox(pod)
    codes = []
    for name, command in (("polite", "trap 'exit 5' TERM"), ("deaf", "trap '' TERM")):
        script = f"{command}; echo ready; while :; do sleep 0.1; done"
        container = ContainerConfig(
            name=name, image=IMAGE, log_name=f"{name}.log", command=("sh", "-c", script)
        )
        container_id = await runtime.run_container(sandbox_id, pod, container)
        log = LogFile(tmp_path / container.log_name)
        async with asyncio.timeout(WAIT_S_MAX):
            while not log.read():  # noqa: ASYNC110 - as above
                await asyncio.sleep(0.01)
        log.close()
        await runtime.stop_container(container_id, 60.0 if name == "polite" else 1.0)
        ended = await runtime.get_container_exit(container_id)
        assert ended is not None
        codes.append(ended.code)
    assert codes == [5, 137]
    assert [sandbox.id for sandbox in await runtime.list_sandboxes({"a": "b"})] == [sandbox_id]
    await runtime.remove_sandbox(sandbox_id)
    await runtime.remove_sandbox(sandbox_id)
    assert not await runtime.list_sandboxes({"a": "b"})


async def test_an_absent_runtime_is_named(tmp_path: Path) -> None:
    client = ContainerRuntime(tmp_path / "none.sock")
    with pytest.raises(Unavailable):
        await client.version()
    await client.close()
