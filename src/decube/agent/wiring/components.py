"""Creates and connects the components that the tasks of a node agent share."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.agent.csi.mounter import CsiVolumePlugin
from decube.agent.devices.activation import NodeDevices
from decube.agent.disk_image_monitor import DiskImageMonitor
from decube.agent.events import NodeEventRecorder
from decube.agent.eviction import (
    NodePressureTracker,
)
from decube.agent.fencing.needs import FenceNeeds
from decube.agent.full_disk.guard import FullDiskGuard
from decube.agent.garbage_collection import ImageAndLogGarbageCollector
from decube.agent.image_sources import ImageRegistryAndArchiveManager
from decube.agent.kubelet_api.api import KubeletApi
from decube.agent.kubelet_api.sources import KubeletApiDataSources
from decube.agent.network.cni_config import CniPaths
from decube.agent.network.manager import NetworkManager
from decube.agent.network.pod_cidrs import PodCidrTracker
from decube.agent.network.policy_controller import NetworkPolicyController
from decube.agent.node_addresses import NodeAddressConfig, NodeAddressTracker
from decube.agent.node_state.problems import NodeProblemTracker
from decube.agent.node_state.services import ServiceAndEndpointInformers
from decube.agent.node_state.watch_stream import WatchStream
from decube.agent.node_status import NodeStatusUpdater
from decube.agent.node_status_builder import NodeStatusBuilder
from decube.agent.pods.context import PodWorkerDependencies
from decube.agent.pods.manager import PodManager
from decube.agent.pods.static_pods import StaticPodManager, StaticPodManifestReader
from decube.agent.references import PodReferencedObjectReader
from decube.agent.reservation import SystemReservationEnforcer
from decube.agent.runtime.cri_config import NodeConfig
from decube.agent.volumes.local import LocalPathVolumeManager
from decube.client.kubernetes.informer import Informer, SharedInformer
from decube.kube.kinds import NODES

if TYPE_CHECKING:
    from decube.agent.api_servers import ApiServerAddressTracker
    from decube.agent.options import AgentOptions
    from decube.client.kubernetes.client import KubernetesClient
    from decube.cri.client import ContainerRuntime
    from decube.kit.clock import Clock
    from decube.kube.api import Node
    from decube.model.cluster_networks import ClusterNetworks


class AgentComponents:
    """The components of a node agent, connected but not yet running."""

    def __init__(  # noqa: PLR0913 - its dependencies
        self,
        options: AgentOptions,
        servers: ApiServerAddressTracker,
        api: KubernetesClient,
        runtime: ContainerRuntime,
        *,
        version: str,
        networks: ClusterNetworks,
        clock: Clock,
    ) -> None:
        self.options, self.servers, self.api, self.clock = options, servers, api, clock
        self.watches = api.multiplexer = WatchStream(api, options.name)
        problems = NodeProblemTracker(owns_network=options.cni_choice == "decube")
        self.problems = problems
        self.addresses = NodeAddressTracker(
            _node_address_config(options, networks),
            servers.addresses,
            options.data,
            problems,
            clock,
        )
        host = self._create_host_components(version)
        dns, runtime_name = (networks.dns_address,), version.partition("://")[0]
        config = NodeConfig(options.logs, host.memory_bytes, dns, networks, runtime_name)
        self.services = ServiceAndEndpointInformers(api)
        self.manifests = StaticPodManifestReader(options.static_pods, options.name, clock)
        self._create_network_components(runtime, networks)
        references = PodReferencedObjectReader(
            api, self.services.services, host.allocatable(), clock
        )
        self.devices = NodeDevices(api, options, problems, clock)
        self.csi = CsiVolumePlugin(api, references, options, self.devices.register_plugin, clock)
        events = NodeEventRecorder(api, clock, options.name)
        self.local_volumes = LocalPathVolumeManager(
            api, options.name, options.data, problems, events=events, clock=clock
        )
        self.pressure.can_purge = self.local_volumes.trash.can_purge
        self.image_sources = ImageRegistryAndArchiveManager(api, runtime, options, problems, clock)
        self.node = PodWorkerDependencies(
            api,
            runtime,
            clock,
            events=events,
            references=references,
            policies=self.policies,
            host_ports=self.network.host_ports,
            static_pods=StaticPodManager(api, self.manifests, options.name),
            name=options.name,
            addresses=self.addresses,
            pod_cidrs=self.pod_cidrs,
            config=config,
            directory=options.data,
            csi=self.csi.volumes,
            devices=self.devices,
            local=self.local_volumes,
            fence_needs=self._fence_needs(runtime, runtime_name, events),
            image_sources=self.image_sources,
        )
        self._create_node_status_components(host)
        self.pods = PodManager(api, self.node, options.unsafe_sysctls, self.node_status.allocatable)
        self._create_full_disk_guard()
        self.kubelet_api = KubeletApi(KubeletApiDataSources(self.node, self.pods, options))

    def _fence_needs(
        self, runtime: ContainerRuntime, runtime_name: str, events: NodeEventRecorder
    ) -> FenceNeeds:
        return FenceNeeds(
            node=self.options.name,
            runtime=runtime,
            runtime_name=runtime_name,
            servers=self.servers,
            addresses=self.addresses,
            problems=self.problems,
            events=events,
            clock=self.clock,
            wake_worker=lambda uid: self.node.wake_worker(uid),  # noqa: PLW0108 - it is set later
        )

    def _create_full_disk_guard(self) -> None:
        remove_images = self.collector.remove_images_under_disk_pressure
        self.full_disk = FullDiskGuard(self.options.data, self.pods, self.problems, remove_images)
        self.disk_images = DiskImageMonitor(self.local_volumes, self.pods, self.problems)
        self.pressure.full_disk = self.full_disk
        self.node.require_unheld_volumes = self.full_disk.require_unheld_volumes

    def _create_host_components(self, runtime_version: str) -> NodeStatusBuilder:
        options = self.options
        self.reservation = SystemReservationEnforcer(options.reserved, self.problems)
        self.pressure = NodePressureTracker(
            options.data, self.clock, self.reservation.find_shortages
        )
        return NodeStatusBuilder(
            options.name,
            self.addresses,
            runtime_version,
            options.data,
            options.health[1],
            self.pressure,
            reserved=options.reserved,
            pods_max=options.pods_max,
        )

    def _create_network_components(
        self, runtime: ContainerRuntime, networks: ClusterNetworks
    ) -> None:
        api, options, problems, clock = self.api, self.options, self.problems, self.clock
        self.pod_cidrs = PodCidrTracker(CniPaths(options.cni, options.data), problems)
        self.policies: NetworkPolicyController | None = None
        if problems.owns_network:  # Otherwise another CNI plugin enforces policies.
            self.policies = NetworkPolicyController(
                api,
                self.servers.client_config,
                runtime,
                options.name,
                clock,
                problems=problems,
                families=networks.families,
                data_directory=options.data,
            )
        self.network = NetworkManager(
            api,
            options,
            networks,
            problems,
            clock,
            runtime=runtime,
            addresses=self.addresses,
            pod_cidrs=self.pod_cidrs,
        )

    def _create_node_status_components(self, host: NodeStatusBuilder) -> None:
        api, clock, node = self.api, self.clock, self.node
        self.collector = ImageAndLogGarbageCollector(
            node.runtime, node.config, clock, node.events, self._images_exempt_from_gc
        )
        node.prefetcher.on_present = self.collector.report_image
        self.nodes = _create_own_node_informer(api, host.name)
        self.node_status = NodeStatusUpdater(
            api,
            node.runtime,
            host,
            self.nodes,
            clock,
            problems=self.problems,
            events=node.events,
            images=lambda: self.collector.status_images,
        )
        self.node_status.device_counts = self.devices.counts
        self.node_status.on_node_created = self.csi.node_writer.invalidate_last_written_state

    def _images_exempt_from_gc(self) -> set[str]:
        return {
            *self.image_sources.images_exempt_from_gc(),
            *self.node.volumes.images_mounted_as_volumes(),
        }


def _node_address_config(options: AgentOptions, networks: ClusterNetworks) -> NodeAddressConfig:
    return NodeAddressConfig(
        networks.families,
        options.addresses,
        (networks.api_address, networks.dns_address),
        options.public_addresses,
    )


def _create_own_node_informer(api: KubernetesClient, name: str) -> SharedInformer[Node]:
    selector = {"fieldSelector": f"metadata.name={name}"}
    return SharedInformer(Informer(api, NODES, selector))
