"""Undoes the agent's changes to a host, like `kubeadm reset`. It is idempotent.

The data of persistent volumes, images and sysctls stay. CSI volumes stay mounted, because only a
running agent can unmount them.
"""

from __future__ import annotations

import asyncio
import shutil
from contextlib import suppress
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.agent.bootstrap import previous_kubeconfig_path
from decube.agent.cluster_networks import NETWORKS_FILE, read_saved_network_config
from decube.agent.devices.types import NODE_FILE as DEVICES_FILE
from decube.agent.disk_images.store import DiskImageStore
from decube.agent.dns.journal import ZONE_FILE
from decube.agent.full_disk.guard import HELD_VOLUMES_FILE
from decube.agent.monitoring.outbox import OUTBOX_DIRECTORY
from decube.agent.network.cleanup import remove_pod_network_from_host
from decube.agent.network.cni_choice import forget_cni_choice
from decube.agent.network.cni_config import IPAM_DIRECTORY, CniPaths
from decube.agent.network.reserved_addresses import RESERVED_ADDRESSES_FILE
from decube.agent.node_addresses import INTERFACES_FILE
from decube.agent.node_name import NODE_NAME_FILE
from decube.agent.node_services.handover import stop_standby_dns_and_api_proxy
from decube.agent.runtime.cri_config import GRACE_PERIOD_ANNOTATION, POD_UID_LABEL
from decube.agent.runtime.logs import pod_log_directory, remove_dangling_log_symlinks
from decube.agent.service_proxy.nft import remove_service_proxy_rules
from decube.agent.service_proxy.saved_rules import RULES_DIRECTORY
from decube.agent.volumes.pod_directories import list_pod_directories, remove_pod_directory
from decube.cri.cgroups import PodCgroup
from decube.cri.client import ContainerRuntime
from decube.cri.managed_containerd import ManagedContainerd
from decube.cri.pods_cgroup import remove_pods_limits
from decube.kit.errors import DecubeError, Unavailable, system_reason

if TYPE_CHECKING:
    from pathlib import Path

    from decube.cri.types import ContainerInstance

_GRACE_S_MAX: Final = 30.0
"""As long as ordinary pods have when their machine shuts down."""


class NodeResetPaths(NamedTuple):
    """The containerd socket, and the data, log and CNI directories that a reset cleans up."""

    containerd: Path
    data: Path
    logs: Path
    cni: Path


async def reset_node(paths: NodeResetPaths) -> None:
    """Remove the node's pods, firewall rules, routes and files. Raises `Unavailable`.

    Continues after errors.
    """
    errors = []
    containerd = ManagedContainerd(paths.containerd)
    networks = read_saved_network_config(paths.data)
    with suppress(DecubeError):  # Removing the pods reports a runtime that does not work.
        await _stop_containers(paths)
    await asyncio.to_thread(stop_standby_dns_and_api_proxy)
    # Sandboxes first: the runtime needs the CNI configuration to release IPs and ports.
    for step in (
        remove_pods(paths),
        remove_pods_limits(),
        remove_service_proxy_rules(),
        remove_pod_network_from_host(paths.cni, networks),
    ):
        try:
            await step
        except DecubeError as error:
            errors.append(error.message)
    if not errors:
        try:
            await containerd.stop()
        except Unavailable as error:
            errors.append(error.message)
    errors += _unmount_volumes(paths.data)
    for name in (IPAM_DIRECTORY, RULES_DIRECTORY, OUTBOX_DIRECTORY):
        shutil.rmtree(paths.data / name, ignore_errors=True)
    previous_kubeconfig_path(paths.data / "kubeconfig").unlink(missing_ok=True)
    for name in (
        "kubeconfig",
        "servers",
        NODE_NAME_FILE,
        INTERFACES_FILE,
        ZONE_FILE,
        DEVICES_FILE,
        RESERVED_ADDRESSES_FILE,
        HELD_VOLUMES_FILE,
    ):
        (paths.data / name).unlink(missing_ok=True)
    if errors:
        raise Unavailable(
            f"some things are still there: {'; '.join(errors)}", hint="repeat this command later"
        )
    (paths.data / NETWORKS_FILE).unlink(missing_ok=True)  # Last: a repetition needs the addresses.
    forget_cni_choice(CniPaths(paths.cni, paths.data))


async def remove_node_network(paths: NodeResetPaths) -> None:
    """Remove a node's firewall rules, routes and devices, after its pods. Raises `Unavailable`."""
    shutil.rmtree(paths.data / RULES_DIRECTORY, ignore_errors=True)
    await remove_service_proxy_rules()
    await remove_pod_network_from_host(paths.cni, read_saved_network_config(paths.data))


async def remove_pods(paths: NodeResetPaths) -> None:
    """Remove the sandboxes of all pods, with their containers and logs. Raises `DecubeError`."""
    await ManagedContainerd(paths.containerd).ensure()
    runtime = ContainerRuntime(paths.containerd)
    try:
        for sandbox in await runtime.list_sandboxes({}):
            if POD_UID_LABEL not in sandbox.labels:
                continue
            await runtime.remove_sandbox(sandbox.id)
            PodCgroup(sandbox.uid).remove()
            metadata = {"namespace": sandbox.namespace, "name": sandbox.name, "uid": sandbox.uid}
            shutil.rmtree(pod_log_directory({"metadata": metadata}, paths.logs), ignore_errors=True)
        remove_dangling_log_symlinks(paths.logs)
    finally:
        await runtime.close()


def _unmount_volumes(data: Path) -> list[str]:
    """Remove the directories of pods, and unmount the disk images. Return the errors."""
    errors = []
    for directory in list_pod_directories(data):
        try:
            remove_pod_directory(directory)
        except OSError as error:
            errors.append(error)
    try:
        DiskImageStore(data).unmount_all()
    except OSError as error:
        errors.append(error)
    return [f"{error.filename}: {system_reason(error)}" for error in errors]


async def _stop_containers(paths: NodeResetPaths) -> None:
    """Stop all pods' containers gracefully, because removing a sandbox would kill them."""
    await ManagedContainerd(paths.containerd).ensure()
    runtime = ContainerRuntime(paths.containerd)

    async def stop(instance: ContainerInstance) -> None:
        grace_s = float(instance.annotations.get(GRACE_PERIOD_ANNOTATION, _GRACE_S_MAX))
        with suppress(DecubeError):  # The others keep their grace period.
            await runtime.stop_container(instance.id, min(grace_s, _GRACE_S_MAX))

    try:
        instances = await runtime.list_containers()
        await asyncio.gather(*(stop(item) for item in instances if POD_UID_LABEL in item.labels))
    finally:
        await runtime.close()
