"""The container runtime of a node: DeCube's own containerd, or by choice the machine's."""

from __future__ import annotations

import asyncio
import shutil
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final, Literal

from decube.cri.client import ContainerRuntime
from decube.cri.containerd_config import PAUSE_IMAGE, render_imports
from decube.cri.containerd_paths import MACHINE_PATHS, listener_pid, locate_containerd
from decube.cri.managed_containerd import (
    ManagedContainerd,
    cni_plugin_directories,
    generate_config,
)
from decube.cri.pause_image import import_pause_image
from decube.installation.layout import CONTAINERD_UNIT
from decube.installation.steps import Step, service_steps, write_file
from decube.kit.errors import DecubeError, Unavailable
from decube.kit.presence import path_exists
from decube.kit.release import running_release

if TYPE_CHECKING:
    from decube.installation.layout import Installation, Layout

ContainerdChoice = Literal["own", "machine"]
_CONFIG_HEADER: Final = "# Written once by DeCube. After a change, restart decube-containerd.\n"


def choose_containerd(layout: Layout, choice: ContainerdChoice | None) -> str:
    """Return the program that DeCube's unit runs; "" for the machine's runtime, or without any."""
    if choice == "machine" or (choice is None and _prefers_machine_containerd(layout)):
        return ""
    if running_release():
        return str(layout.current_release / "libexec/containerd")
    return shutil.which("containerd") or ""


def _prefers_machine_containerd(layout: Layout) -> bool:
    """Return whether the machine's containerd runs, and an agent needs it or has used it."""
    if path_exists(layout.units / CONTAINERD_UNIT) or listener_pid(MACHINE_PATHS.socket) is None:
        return False
    has_been_node = path_exists(layout.agent_data) and MACHINE_PATHS.has_run_pods()
    return locate_containerd() == MACHINE_PATHS and (has_been_node or not running_release())


def runtime_steps(layout: Layout, installation: Installation, unit: str) -> list[Step]:
    """Return the steps that run DeCube's own containerd, with the image of sandboxes."""
    file, paths = layout.containerd_settings, layout.containerd_paths()
    of_agent = ManagedContainerd(paths.socket)
    plugins = cni_plugin_directories()
    if not installation.command:
        # Third-party plugins install themselves into the second directory.
        plugins = [layout.current_release / "libexec/cni", Path("/opt/cni/bin")]

    def write_config() -> None:
        config = asyncio.run(generate_config(plugins, paths, installation.containerd))
        imports = render_imports(layout.containerd_imports)
        write_file(file, (_CONFIG_HEADER + imports + config).encode())

    return [
        Step(f"write {file}", partial(path_exists, file), write_config),
        Step(
            "stop the containerd that an agent has started, without its containers",
            lambda: not of_agent.is_started_by_decube(),
            lambda: asyncio.run(of_agent.stop()),
        ),
        *service_steps(
            layout.units / CONTAINERD_UNIT,
            unit,
            [file, layout.environment],
            partial(_ping, paths.socket),
        ),
        Step(
            "import the image of sandboxes",
            partial(_has_pause_image, paths.socket),
            partial(_import_pause_image, paths.socket),
        ),
    ]


def _ping(socket: Path) -> str:
    asyncio.run(_find_pause_image(socket))
    return ""


def _has_pause_image(socket: Path) -> bool:
    try:
        return asyncio.run(_find_pause_image(socket))
    except DecubeError:
        return False


async def _find_pause_image(socket: Path) -> bool:
    runtime = ContainerRuntime(socket)
    try:
        return await runtime.images.find(PAUSE_IMAGE) is not None
    finally:
        await runtime.close()


def _import_pause_image(socket: Path) -> None:
    if not asyncio.run(import_pause_image(socket, PAUSE_IMAGE)):
        hint = f"`journalctl -u {CONTAINERD_UNIT}` has its log"
        raise Unavailable(f"containerd does not import {PAUSE_IMAGE}", hint=hint)
