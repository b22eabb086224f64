"""The components that all pod workers of a node share, like the fields of the `Kubelet` struct."""

from __future__ import annotations

import asyncio
import shutil
import time
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Final

from decube.agent.fencing.activation import NodeFences
from decube.agent.fencing.volume_fences import VolumeFences
from decube.agent.metrics import KubeletMetrics
from decube.agent.monitoring.last_logs import LastLogRecorder
from decube.agent.node_state.pod_status import force_delete_terminated_pod, patch_pod_status
from decube.agent.runtime.cri_config import (
    MESSAGE_POLICY_ANNOTATION,
    POD_NAME_LABEL,
    POD_NAMESPACE_LABEL,
    POD_UID_LABEL,
)
from decube.agent.runtime.handlers import LifecycleHookRunner
from decube.agent.runtime.images import ImageManager
from decube.agent.runtime.isolation import PodCgroupAndUsernsManager
from decube.agent.runtime.logs import pod_log_directory
from decube.agent.runtime.prefetch import ImagePrefetcher
from decube.agent.runtime.prober import Prober
from decube.agent.runtime.state import PodRuntimeState, WaitingReason
from decube.agent.unnamed_volumes.tracker import UnnamedVolumeTracker
from decube.agent.volumes.manager import VolumeManager
from decube.agent.volumes.termination_messages import (
    termination_message_from_file,
    termination_message_from_log,
)
from decube.images.private import PrivateImages
from decube.kit.errors import Conflict, DecubeError, Internal, NotFound
from decube.kit.net.ip_families import IPV4, first_of_family
from decube.kube.docker.compose_networks import has_names
from decube.kube.kinds import PODS
from decube.kube.metadata import key_of, name_of, uid_of

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

    from decube.agent.csi.mounter import CsiMounter
    from decube.agent.devices.activation import NodeDevices
    from decube.agent.events import NodeEventRecorder
    from decube.agent.fencing.needs import FenceNeeds
    from decube.agent.image_sources import ImageRegistryAndArchiveManager
    from decube.agent.network.host_ports import HostPortController
    from decube.agent.network.pod_cidrs import PodCidrTracker
    from decube.agent.network.policy_controller import NetworkPolicyController
    from decube.agent.node_addresses import NodeAddressTracker
    from decube.agent.pods.static_pods import StaticPodManager
    from decube.agent.references import PodReferencedObjectReader
    from decube.agent.runtime.cri_config import NodeConfig
    from decube.agent.volumes.local import LocalPathVolumeManager
    from decube.client.kubernetes.client import KubernetesClient
    from decube.cri.client import ContainerRuntime
    from decube.cri.types import ContainerInstance
    from decube.kit.clock import Clock
    from decube.kube.api import Pod, PodStatus


_EXITED_CACHE_MAX: Final = 10_000


class PodWorkerDependencies:
    """The node's runtime, API client, volume manager, image manager and prober.

    The `PodManager` sets `wake_worker`, which requests a sync of the pod with a uid.
    """

    def __init__(  # noqa: PLR0913 - the agent's wiring
        self,
        api: KubernetesClient,
        runtime: ContainerRuntime,
        clock: Clock,
        *,
        events: NodeEventRecorder,
        references: PodReferencedObjectReader,
        policies: NetworkPolicyController | None,
        host_ports: HostPortController,
        static_pods: StaticPodManager,
        name: str,
        addresses: NodeAddressTracker,
        pod_cidrs: PodCidrTracker,
        config: NodeConfig,
        directory: Path,
        csi: CsiMounter,
        devices: NodeDevices,
        local: LocalPathVolumeManager,
        fence_needs: FenceNeeds,
        image_sources: ImageRegistryAndArchiveManager,
    ) -> None:
        self.name = name
        self.addresses = addresses
        self.pod_cidrs = pod_cidrs
        self.config = config
        self.runtime = runtime
        self.wake_worker: Callable[[str], None] = lambda _: None
        self.require_unheld_volumes: Callable[[Pod], None] = lambda _: None
        """Raises `DecubeError` while a volume of a pod fills the disk."""
        self.events = events
        self.trash = local.trash
        self.metrics = KubeletMetrics(clock)
        self.references = references
        self.static_pods = static_pods
        self._policies = policies
        self.host_ports = host_ports
        self.devices = devices
        self.images = ImageManager(runtime, image_sources, self.references, self.events, clock)
        on_damage = partial(events.record_node_event, "PrivateImagesUnknown", is_warning=True)
        self.images.private = PrivateImages(runtime, on_damage)
        self.prefetcher = ImagePrefetcher(runtime, self.images, self.images.private)
        self.volumes = VolumeManager(
            directory,
            self.references,
            csi,
            self.events,
            clock,
            api=api,
            images=self.images,
            local=local,
            node_name=name,
            cluster_domain=config.networks.cluster_domain,
        )
        self.fences = NodeFences(fence_needs, VolumeFences(self.volumes, local))
        self.unnamed_volumes = UnnamedVolumeTracker(self, api, local, directory)
        self.isolation = PodCgroupAndUsernsManager(runtime, directory / "pods")
        self.prober = Prober(runtime, self.events, self._wake_pod_worker, clock)
        self.pauses = self.prober.pauses
        self.last_logs = LastLogRecorder(name, directory, config.log_root, clock)
        self.hooks = LifecycleHookRunner(runtime, self.events)
        self.waiting_reasons: dict[str, dict[str, WaitingReason]] = {}
        """Why containers are waiting, by pod uid and container name."""
        self._api = api
        self.clock: Clock = clock
        # The status of an exited instance never changes, so it is cached.
        self._exited: dict[str, ContainerInstance] = {}

    @property
    def primary_node_ip(self) -> str:
        """The node's current primary address."""
        return self.addresses.primary_ip

    def _wake_pod_worker(self, uid: str) -> None:
        self.wake_worker(uid)

    def retry_image_pulls(self) -> None:
        """Clear all image pull backoffs, and request a sync of the affected pods."""
        for uid in self.images.clear_all_pull_backoffs():
            self.wake_worker(uid)

    def now_ns(self) -> int:
        """Return the time of the system clock, which the runtime's timestamps use."""
        return time.time_ns()

    async def read_pod_runtime_state(self, uid: str) -> PodRuntimeState:
        """Return a pod's sandboxes and container instances, like the kubelet's `GetPodStatus`."""
        labels = {POD_UID_LABEL: uid}
        sandboxes, listed = await asyncio.gather(
            self.runtime.list_sandboxes(labels), self.runtime.list_containers(labels)
        )
        containers = await asyncio.gather(
            *(self._read_container_status(uid, instance) for instance in listed)
        )
        return PodRuntimeState(sandboxes, [instance for instance in containers if instance])

    async def _read_container_status(
        self, uid: str, listed: ContainerInstance
    ) -> ContainerInstance | None:
        """Return a container with its CRI status and termination message; None if it is gone."""
        if listed.id in self._exited:
            return self._exited[listed.id]
        try:
            instance = await self.runtime.with_status(listed)
        except NotFound:
            return None
        if instance.state == "exited":
            instance = replace(instance, message=self._read_termination_message(uid, instance))
            if len(self._exited) >= _EXITED_CACHE_MAX:
                self._exited.clear()
            self._exited[listed.id] = instance
        return instance

    def _read_termination_message(self, uid: str, instance: ContainerInstance) -> str:
        """Return the termination message of an exited container, by `terminationMessagePolicy`."""
        pod_directory = self.volumes.pod_directory({"metadata": {"uid": uid}})
        written = termination_message_from_file(pod_directory, instance.name, instance.attempt)
        message = written or instance.message
        falls_back = instance.annotations.get(MESSAGE_POLICY_ANNOTATION) == "FallbackToLogsOnError"
        if message or not instance.exit_code or not falls_back:
            return message
        metadata = {
            "namespace": instance.labels[POD_NAMESPACE_LABEL],
            "name": instance.labels[POD_NAME_LABEL],
            "uid": uid,
        }
        directory = pod_log_directory({"metadata": metadata}, self.config.log_root)
        return termination_message_from_log(directory / instance.name / f"{instance.attempt}.log")

    def pod_with_ips_in_status(self, pod: Pod, pod_ips: list[str]) -> Pod:
        """Return a pod with `podIPs` and `hostIPs` in its status, for the downward API."""
        host_ips = self.addresses.addresses
        pod_ips = pod_ips or list(host_ips)
        status: PodStatus = {
            **pod.get("status", {}),
            "podIP": pod_ips[0],
            "podIPs": [{"ip": ip} for ip in pod_ips],
            "hostIP": host_ips[0],
            "hostIPs": [{"ip": ip} for ip in host_ips],
        }
        return {**pod, "status": status}

    def track_pod_for_network_policies(self, pod: Pod, ips: tuple[str, ...]) -> None:
        """Tell the network policy controller the IPs of a running pod."""
        if self._policies is not None:
            self._policies.track_pod(pod, ips)

    async def apply_network_policies(self, pod: Pod) -> None:
        """Apply the network policies of a pod before a container starts. Raises `Unavailable`."""
        uid = uid_of(pod)
        if self._policies is not None:
            await self._policies.enforce_policies_for_pod(
                uid, can_wait=uid not in self.static_pods.pods
            )

    async def provide_docker_resolver(self, pod: Pod, sandbox_id: str) -> None:
        """Give a pod of a Compose file Docker's DNS address. Most run without, so it only warns."""
        if not has_names(pod) or pod["spec"].get("hostNetwork"):
            return
        from decube.agent.runtime.docker_resolver import redirect_docker_resolver  # noqa: PLC0415

        pod_ip = first_of_family([entry["ip"] for entry in pod["status"]["podIPs"]], IPV4)
        dns_ip = first_of_family(self.config.cluster_dns, IPV4)
        try:
            if pod_ip and dns_ip and (pid := await self.runtime.sandbox_pid(sandbox_id)):
                await redirect_docker_resolver(pid, pod_ip, dns_ip)
        except DecubeError as error:
            message = f"nothing answers at Docker's DNS address 127.0.0.11: {error.message}"
            self.events.record_pod_event(pod, "NoDockerResolver", message, is_warning=True)

    async def patch_pod_status(self, pod: Pod, status: PodStatus, *, is_forced: bool = True) -> Pod:
        """Patch a pod's status and return the updated pod. `NotFound` and `Conflict` are ignored.

        Unless `is_forced`, makes `resourceVersion` a precondition, so as not to overwrite an
        eviction or a condition that a controller has set.
        """
        api_pod = self.static_pods.pod_with_mirror_pod_uid(pod)
        if api_pod is None:
            return {**pod, "status": status}
        has_version = "resourceVersion" in api_pod["metadata"]
        preconditions = ("uid", "resourceVersion") if has_version and not is_forced else ("uid",)
        try:
            written = await patch_pod_status(self._api, api_pod, status, preconditions)
        except NotFound, Conflict:
            return {**pod, "status": status}
        return written if api_pod is pod else {**pod, "status": written["status"]}

    async def is_pod_corrupt_in_api_server(self, pod: Pod) -> bool:
        """Return whether the API server stores the pod but cannot decode it, so lists omit it."""
        try:
            await self._api.get(PODS, *key_of(pod))
        except DecubeError as error:
            return isinstance(error, Internal)
        return False

    async def delete_pod_from_api_server(self, pod: Pod) -> None:
        """Delete a pod from the API after its containers have stopped."""
        with suppress(NotFound, Conflict):
            await force_delete_terminated_pod(self._api, pod)

    async def release_devices(self, pod: Pod) -> None:
        """Free the devices of a pod that will not run again. Raises `DecubeError`.

        This precedes the removal of the pod's directory, which has the record of them.
        """
        if not self.devices.has_devices(pod):
            return
        await self.volumes.unmount_volumes(pod)  # Other pods need not wait for a failing driver.
        try:
            await self.devices.release(pod)
        except DecubeError as error:
            if name_of(pod):  # Of an orphan, only the uid may be known.
                message = f"Failed to release devices: {error.message}"
                self.events.record_pod_event(pod, "FailedReleaseDevices", message, is_warning=True)
            raise

    def remove_pod_logs_and_cached_state(self, pod: Pod) -> None:
        """Remove the logs and the in-memory state of a terminated pod."""
        uid = uid_of(pod)
        self.prober.remove_pod(uid)
        self.host_ports.untrack_pod(uid)
        self.waiting_reasons.pop(uid, None)
        self.images.remove_pod(uid)
        self.unnamed_volumes.remove_pod(uid)
        if self._policies is not None:
            self._policies.untrack_pod(uid)
        shutil.rmtree(pod_log_directory(pod, self.config.log_root), ignore_errors=True)
