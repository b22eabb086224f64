"""The first container runs where only packages are installed."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

import pytest
from tests.support.node import DECUBE
from tests.support.nodes.agent import Cluster
from tests.support.nodes.bare_machine import BareMachine
from tests.support.nodes.containerd import Containerd, private_containerd
from tests.support.nodes.images import Image
from tests.support.tools import require

from decube.cri.client import ContainerRuntime
from decube.cri.containerd_paths import OWN_PATHS
from decube.cri.types import SandboxConfig

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path


@pytest.fixture
def machine(tmp_path: Path) -> Iterator[BareMachine]:
    for tool in ("root", "containerd", "busybox", "no running systemd"):
        require(tool)
    made = BareMachine(tmp_path)
    yield made
    made.close()


def test_the_first_container_needs_no_service_and_no_registry(
    machine: BareMachine, tmp_path: Path
) -> None:
    """The image consists of the files in a directory."""
    assert "which the agent starts" in machine.run(DECUBE, "agent", "check")
    Image().unpack(tmp_path / "files")
    machine.run(DECUBE, "agent", "import", "--name", "localhost/own:1", tmp_path / "files")
    with machine.network.entered(), Cluster(tmp_path) as server:
        server.command[:] = [*machine.entry, *server.command, "--agent"]
        server.ensure_started()
        server.wait_for_ready_node()
        script = "trap exit TERM; sleep 1000 & wait"
        server.kubectl("run", "first", "--image=localhost/own:1", "--", "sh", "-c", script)
        server.wait_for_ready_pods("first")
        assert server.kubectl("exec", "first", "--", "echo", "inside") == "inside\n"
    # The containerd of the agent has survived it.
    ctr = ("ctr", "--address", OWN_PATHS.socket, "version")
    machine.run(*ctr)
    machine.run(DECUBE, "agent", "reset", "--yes", "--data-dir", tmp_path / "data" / "agent")
    assert "failed to dial" in machine.run(*ctr, is_ok=False)


class WithoutRegistry(Containerd):
    """A containerd whose registry for the image of pods does not respond."""

    def __init__(self, directory: Path, network: object) -> None:
        super().__init__(directory, network)  # type: ignore[arg-type]
        settings = directory / "config.toml"
        lines = settings.read_text().splitlines()
        image_line = '  sandbox_image = "localhost:1/pause:3.10"'
        settings.write_text(
            "\n".join(image_line if "sandbox_image" in line else line for line in lines)
        )


def test_pods_start_without_the_image_of_a_registry(tmp_path: Path) -> None:
    async def start_and_remove(socket: Path) -> list[bool]:
        runtime = ContainerRuntime(socket)
        pod = SandboxConfig(
            namespace="a", name="a", uid="1", log_directory=tmp_path, uses_host_network=True
        )
        pod_id = await runtime.run_sandbox(pod)
        found = [sandbox.is_ready for sandbox in await runtime.list_sandboxes({})]
        await runtime.remove_sandbox(pod_id)
        await runtime.close()
        return found

    with private_containerd(kind=WithoutRegistry) as containerd:
        assert asyncio.run(start_and_remove(containerd.socket)) == [True]
