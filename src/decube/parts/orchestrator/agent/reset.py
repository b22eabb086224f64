"""Removes from a machine what its agent has made there. Everything can be repeated.

The data of persistent volumes stays, as do images and the settings of the kernel. Volumes of CSI
drivers stay mounted: only an agent can unmount them.
"""

from __future__ import annotations

import shutil
from typing import TYPE_CHECKING, NamedTuple

from decube.containers.client import ContainerRuntime
from decube.containers.managed_containerd import ManagedContainerd
from decube.kit.errors import DecubeError, Unavailable
from decube.parts.orchestrator.agent.network.removal import remove_network
from decube.parts.orchestrator.agent.runtime.cri_config import POD_UID_LABEL, log_directory
from decube.parts.orchestrator.agent.volumes.manager import remove_volumes
from decube.parts.orchestrator.service_proxy.programs import remove_rules

if TYPE_CHECKING:
    from pathlib import Path


class Places(NamedTuple):
    """Where an agent has put things."""

    containerd: Path
    data: Path
    logs: Path
    cni: Path


async def reset(places: Places) -> None:
    """Remove pods, rules, routes and files, as much as possible. Raises `Unavailable`."""
    faults = []
    containerd = ManagedContainerd(places.containerd)
    # The runtime needs the configuration of the network to free addresses and ports.
    for work in (_remove_pods(places), remove_rules(), remove_network(places.cni)):
        try:
            await work
        except DecubeError as error:
            faults.append(error.message)
    if not faults:
        try:
            await containerd.stop()
        except Unavailable as error:
            faults.append(error.message)
    for directory in (places.data / "pods").glob("*"):
        remove_volumes(directory)
    shutil.rmtree(places.data / "addresses", ignore_errors=True)
    for name in ("kubeconfig", "servers"):
        (places.data / name).unlink(missing_ok=True)
    if faults:
        raise Unavailable(
            f"some things are still there: {'; '.join(faults)}", hint="repeat this command later"
        )


async def _remove_pods(places: Places) -> None:
    """Kill all containers of pods, and remove these with their logs. Raises `DecubeError`."""
    await ManagedContainerd(places.containerd).ensure()
    runtime = ContainerRuntime(places.containerd)
    try:
        for pod in await runtime.list_sandboxes({}):
            if POD_UID_LABEL not in pod.labels:
                continue
            await runtime.remove_sandbox(pod.id)
            metadata = {"namespace": pod.namespace, "name": pod.name, "uid": pod.uid}
            shutil.rmtree(log_directory({"metadata": metadata}, places.logs), ignore_errors=True)
    finally:
        await runtime.close()
