"""The node agent's entry point: creates its components, and runs them until a stop signal."""

from __future__ import annotations

import asyncio
import gc
import os
from functools import partial
from typing import TYPE_CHECKING, Any, Final

import msgspec
import structlog

from decube.agent.api_servers import ApiServerAddressTracker
from decube.agent.certificate_rotation import ClientCertificateManager
from decube.agent.cluster_networks import ClusterNetworkConfigLoader
from decube.agent.csi.mounter import CsiVolumePlugin
from decube.agent.eviction import (
    NodePressureTracker,
    evict_pods_over_storage_limits,
    evict_pods_under_node_pressure,
)
from decube.agent.garbage_collection import ImageAndLogGarbageCollector
from decube.agent.health import respond_to_health_request, send_legacy_node_heartbeats
from decube.agent.image_sources import ImageRegistryAndArchiveManager
from decube.agent.kubelet_api.api import KubeletApi
from decube.agent.kubelet_api.listener import KubeletPortListener
from decube.agent.kubelet_api.sources import KubeletApiDataSources
from decube.agent.network.cni_choice import apply_cni_choice, read_cni_choice
from decube.agent.network.cni_config import CniPaths
from decube.agent.network.cni_monitor import CniMonitor
from decube.agent.network.manager import NetworkManager
from decube.agent.network.pod_cidrs import PodCidrTracker
from decube.agent.network.policy_controller import NetworkPolicyController
from decube.agent.network.reserved_addresses import ReservedAddressTracker
from decube.agent.node_addresses import NodeAddressConfig, NodeAddressTracker
from decube.agent.node_name import save_node_name
from decube.agent.node_services.handover import (
    InheritedListeningSockets,
    request_sockets_from_standby,
)
from decube.agent.node_services.manager import DnsAndApiProxyManager
from decube.agent.node_shutdown import NodeShutdownManager
from decube.agent.node_state.problems import AGENT_DEGRADED, NodeProblemTracker, NodeProblemType
from decube.agent.node_state.services import ServiceAndEndpointInformers
from decube.agent.node_status import NodeStatusUpdater
from decube.agent.node_status_builder import NodeStatusBuilder
from decube.agent.pods.context import PodWorkerDependencies
from decube.agent.pods.manager import PodManager
from decube.agent.pods.static_pods import StaticPodManager, StaticPodManifestReader
from decube.agent.references import PodReferencedObjectReader
from decube.agent.reservation import SystemReservationEnforcer
from decube.agent.resource_metrics import report_resource_usage_periodically
from decube.agent.runtime.cri_config import NodeConfig
from decube.agent.streams.server import PodStreamingServer
from decube.agent.volumes.local import LocalPathVolumeManager
from decube.client.kubernetes.client import KubernetesClient
from decube.client.kubernetes.informer import Informer, SharedInformer
from decube.containers.client import ContainerRuntime
from decube.containers.managed_containerd import ManagedContainerd
from decube.kit.clock import Clock, SystemClock
from decube.kit.errors import Invalid, Unauthenticated, Unavailable
from decube.kit.exit_codes import StartFailure
from decube.kit.process.directory_lock import lock_directory
from decube.kit.process.installed_package import installed_package
from decube.kit.process.memory import (
    freeze_startup_objects,
    release_free_memory,
    use_single_malloc_arena,
)
from decube.kit.process.open_files import raise_open_file_limit
from decube.kit.process.signals import run_until_signal
from decube.kit.supervision import NamedTask, run_supervised
from decube.kube.kinds import NODES
from decube.kube.version import GIT_VERSION
from decube.model.problems import PACKAGE_REPLACED

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Mapping

    from decube.agent.events import NodeEventRecorder
    from decube.agent.options import AgentOptions
    from decube.client.kubernetes.kubeconfig import ClientConfig
    from decube.kube.api import Node
    from decube.model.cluster_networks import ClusterNetworks

    Loop = Callable[[], Awaitable[None]]

GC_THRESHOLDS: Final = (5_000, 20, 20)
"""The thresholds of Python's garbage collector, for `gc.set_threshold`."""
_POD_IPS_MAX: Final = 253
_MEMORY_RELEASE_INTERVAL_S: Final = 60.0
_PACKAGE_REPLACED: Final = NodeProblemType(AGENT_DEGRADED, PACKAGE_REPLACED)
_log = structlog.get_logger("decube.agent")


def run(client_config: ClientConfig, options: AgentOptions, ready: Callable[[str], None]) -> int:
    """Run the node agent, leaving containers running at exit. Raises `DecubeError` at startup."""
    # A decoded API object is hundreds of allocations, so the default of 700 collects constantly.
    gc.set_threshold(*GC_THRESHOLDS)
    use_single_malloc_arena()
    raise_open_file_limit()  # Each watch of a pod is a relayed connection.
    os.umask(0o022)  # As under systemd: the users of pods must enter a new `hostPath`.
    installed_package()  # before the wait for a server
    with lock_directory(options.data, "an agent"):
        options = _with_cni_choice(options)
        save_node_name(options.data, options.name)
        run_until_signal(_run_agent_components(client_config, options, ready))
    return 0


def _with_cni_choice(options: AgentOptions) -> AgentOptions:
    """Return the options with the node's choice of a pod network. Raises `DecubeError`."""
    paths = CniPaths(options.cni, options.data)
    if (
        options.cni_choice or read_cni_choice(paths)
    ) == "decube" and options.pods_max > _POD_IPS_MAX:
        message = f"--max-pods must be at most {_POD_IPS_MAX}, the addresses of a node's podCIDR"
        raise Invalid(message, field="max_pods")
    return msgspec.structs.replace(options, cni_choice=apply_cni_choice(paths, options.cni_choice))


async def _run_agent_components(
    client_config: ClientConfig, options: AgentOptions, ready: Callable[[str], None]
) -> None:
    # First of all: a standby gives way to an agent that has the lock but does not contact it.
    handover = await asyncio.to_thread(request_sockets_from_standby)
    servers, clock = ApiServerAddressTracker(client_config, options.data / "servers"), SystemClock()
    client_config, containerd = servers.client_config, ManagedContainerd(options.containerd)
    await containerd.ensure()
    api, runtime = KubernetesClient(client_config), ContainerRuntime(options.containerd)
    cluster = ClusterNetworkConfigLoader(api, options.data)
    reserved = ReservedAddressTracker(options, servers, clock)
    await reserved.clear_way_to_servers(cluster.networks)
    await api.select_ready_server()
    version = await _read_runtime_version(runtime, options)
    identity = options.name if options.has_joined else ""
    certificates = ClientCertificateManager(client_config, options.kubeconfig, clock, node=identity)
    certificates.fall_back_to_previous_certificate()
    await cluster.fetch_config_or_use_saved()
    if not (
        cluster.has_config_from_api_server
        or certificates.has_expired
        or _has_static_pods(options, clock)
    ):
        await cluster.fetch_config_with_retry(clock)
    components = _NodeAgent(
        options, servers, api, runtime, version=version, networks=cluster.networks, clock=clock
    )
    await components.addresses.resolve_api_server_hostnames()
    await _try_initial_node_registration(components.node_status, components.manifests, certificates)
    health_status = _build_legacy_status_endpoint_body(options, version, client_config)
    loops = components.background_tasks(ready, handover, reserved)
    loops["certificate"] = partial(certificates.run, components.problems)
    health = partial(respond_to_health_request, health_status, certificates.format_expiry_metric)
    listener = KubeletPortListener(components.kubelet_api, health, api, components.node)
    loops["kubelet-port"] = partial(listener.run, *options.health)
    loops["cluster-networks"] = partial(cluster.verify_config_matches_api_server, clock)
    loops |= _containerd_and_legacy_heartbeat_tasks(options, health_status, containerd, clock)
    try:
        await _run_tasks_with_restart(loops, components.node.events)
    finally:
        components.node.prober.close()
        await runtime.close()
        api.close()


class _NodeAgent:
    """Creates and connects the components of a node agent, and lists their background tasks."""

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
        self._options, self._servers, self._api, self._clock = options, servers, api, clock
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
        self._services = ServiceAndEndpointInformers(api)
        self.manifests = StaticPodManifestReader(options.static_pods, options.name, clock)
        self._create_network_components(runtime, networks)
        references = PodReferencedObjectReader(
            api, self._services.services, host.allocatable(), clock
        )
        self._csi = CsiVolumePlugin(api, references, options, clock)
        self._local_volumes = LocalPathVolumeManager(api, options.name, options.data, problems)
        self._image_sources = ImageRegistryAndArchiveManager(api, runtime, options, problems, clock)
        self.node = PodWorkerDependencies(
            api,
            runtime,
            clock,
            references=references,
            policies=self._policies,
            host_ports=self._network.host_ports,
            static_pods=StaticPodManager(api, self.manifests, options.name),
            name=options.name,
            addresses=self.addresses,
            pod_cidrs=self._pod_cidrs,
            config=config,
            directory=options.data,
            csi=self._csi.volumes,
            local=self._local_volumes,
            image_sources=self._image_sources,
        )
        self._create_node_status_components(host)
        self._pods = PodManager(
            api, self.node, options.unsafe_sysctls, self.node_status.allocatable
        )
        self.kubelet_api = KubeletApi(KubeletApiDataSources(self.node, self._pods, options))

    def _create_host_components(self, runtime_version: str) -> NodeStatusBuilder:
        options = self._options
        self._reservation = SystemReservationEnforcer(options.reserved, self.problems)
        self._pressure = NodePressureTracker(
            options.data, self._clock, self._reservation.find_shortages
        )
        return NodeStatusBuilder(
            options.name,
            self.addresses,
            runtime_version,
            options.data,
            options.health[1],
            self._pressure,
            reserved=options.reserved,
            pods_max=options.pods_max,
        )

    def _create_network_components(
        self, runtime: ContainerRuntime, networks: ClusterNetworks
    ) -> None:
        api, options, problems, clock = self._api, self._options, self.problems, self._clock
        self._pod_cidrs = PodCidrTracker(CniPaths(options.cni, options.data), problems)
        self._policies: NetworkPolicyController | None = None
        if problems.owns_network:  # Otherwise another CNI plugin enforces policies.
            self._policies = NetworkPolicyController(
                api,
                self._servers.client_config,
                runtime,
                options.name,
                clock,
                problems=problems,
                families=networks.families,
                data_directory=options.data,
            )
        self._network = NetworkManager(
            api,
            options,
            networks,
            problems,
            clock,
            runtime=runtime,
            addresses=self.addresses,
            pod_cidrs=self._pod_cidrs,
        )

    def _create_node_status_components(self, host: NodeStatusBuilder) -> None:
        api, clock, node = self._api, self._clock, self.node
        self._collector = ImageAndLogGarbageCollector(
            node.runtime, node.config, clock, node.events, self._images_exempt_from_gc
        )
        self._nodes = _create_own_node_informer(api, host.name)
        self.node_status = NodeStatusUpdater(
            api,
            node.runtime,
            host,
            self._nodes,
            clock,
            problems=self.problems,
            events=node.events,
            images=lambda: self._collector.status_images,
        )
        self.node_status.on_node_created = self._csi.node_writer.invalidate_last_written_state

    def _images_exempt_from_gc(self) -> set[str]:
        return {
            *self._image_sources.images_exempt_from_gc(),
            *self.node.volumes.images_mounted_as_volumes(),
        }

    def background_tasks(
        self,
        ready: Callable[[str], None],
        handover: InheritedListeningSockets | None,
        reserved: ReservedAddressTracker,
    ) -> dict[str, Loop]:
        """Return the tasks that every agent runs, by name."""
        options, servers, services = self._options, self._servers, self._services
        node, images = self.node, self._image_sources
        pods = self._pods.list_admitted_pods
        cni = CniMonitor(options, node.config.networks, self.problems, pods)
        return {
            "reservation": partial(self._reservation.run, node.runtime, pods, self._clock),
            "cni": partial(cni.run, self._api, self._clock),
            "node-status": partial(self.node_status.run, lambda: ready(self.addresses.primary_ip)),
            "addresses": self.addresses.run,
            "own-node": self._nodes.run,
            "services": services.run,
            "servers": partial(servers.run, services),
            "events": node.events.run,
            "pods": self._pods.run,
            "shutdown": NodeShutdownManager(
                self._pods, self.node_status, node.events, options.shutdown_grace_period_s
            ).run,
            "eviction": partial(
                evict_pods_under_node_pressure,
                node,
                self._pressure,
                self._pods,
                self._collector.remove_images_under_disk_pressure,
            ),
            "storage-limits": partial(evict_pods_over_storage_limits, node, self._pods),
            "volumes": node.volumes.run,
            "local-volumes": partial(self._local_volumes.run, self._nodes),
            "csi": self._csi.run,
            "usage": partial(
                report_resource_usage_periodically,
                self._api,
                node.runtime,
                options.name,
                self._clock,
            ),
            "registries": partial(images.watch_registry_config_file, node.retry_image_pulls),
            "image-archives": partial(images.watch_image_archives, node.retry_image_pulls),
            "memory": partial(_malloc_trim_periodically, self._clock),
            "package": partial(installed_package().watch, self._report_package_problem),
            "garbage-collection": self._collector.run,
            "streams": PodStreamingServer(servers, node, self.kubelet_api).run,
            **self._network_tasks(handover, reserved),
        }

    def _report_package_problem(self, problem: str) -> None:
        if problem:
            self.problems.report(_PACKAGE_REPLACED, f"{problem}; its containers continue")
        else:
            self.problems.clear(_PACKAGE_REPLACED)

    def _network_tasks(
        self, handover: InheritedListeningSockets | None, reserved: ReservedAddressTracker
    ) -> dict[str, Loop]:
        networks, data = self.node.config.networks, self._options.data
        node_services = DnsAndApiProxyManager(
            networks, self._servers, data, self.problems, self._clock, handover=handover
        )
        return {
            "pod-cidrs": partial(self._pod_cidrs.run, self._nodes),
            "reserved-addresses": partial(
                reserved.run,
                self._api,
                self._nodes,
                networks,
                self._network.host_ports.list_mappings,
            ),
            "virtual-addresses": partial(self._hold_virtual_addresses, reserved),
            "network": partial(
                self._network.run,
                node_services,
                self._nodes,
                self._services,
                self._policies,
                machine=reserved.machine,
                record_service_warning=self.node.events.record_service_warning,
            ),
        }

    async def _hold_virtual_addresses(self, reserved: ReservedAddressTracker) -> None:
        await reserved.has_virtual_addresses.wait()
        from decube.agent.virtual_addresses import holder, manager  # noqa: PLC0415 - optional

        context = holder.HolderContext(
            self._options.name,
            lambda: self.addresses.own_addresses[0],
            self._servers.client_config,
            self.problems,
            self.node.events,
            self._clock,
        )
        servers, services, nodes = self._servers.addresses, self._services, self._nodes
        await manager.VirtualAddressManager(context, reserved, servers, services, nodes).run()


async def _read_runtime_version(runtime: ContainerRuntime, options: AgentOptions) -> str:
    """Return the Node's `containerRuntimeVersion`. Raises `Unavailable`."""
    try:
        return (await runtime.version()).replace(" ", "://", 1)
    except Unavailable as error:
        raise Unavailable(
            f"no container runtime responds at {options.containerd}",
            hint="start it; `decube agent check` says how",
        ) from error


def _node_address_config(options: AgentOptions, networks: ClusterNetworks) -> NodeAddressConfig:
    return NodeAddressConfig(
        networks.families,
        options.addresses,
        (networks.api_address, networks.dns_address),
        options.public_addresses,
    )


def _has_static_pods(options: AgentOptions, clock: Clock) -> bool:
    return bool(StaticPodManifestReader(options.static_pods, options.name, clock).read())


def _create_own_node_informer(api: KubernetesClient, name: str) -> SharedInformer[Node]:
    selector = {"fieldSelector": f"metadata.name={name}"}
    return SharedInformer(Informer(api, NODES, selector))


def _containerd_and_legacy_heartbeat_tasks(
    options: AgentOptions,
    health_status: dict[str, Any],
    containerd: ManagedContainerd,
    clock: Clock,
) -> dict[str, Loop]:
    """Return the tasks that supervise containerd and send heartbeats, each only if configured."""
    loops: dict[str, Loop] = {}
    if containerd.is_started_by_decube():
        loops["containerd"] = partial(containerd.supervise, clock)
    if options.heartbeats:
        heartbeats = partial(
            send_legacy_node_heartbeats,
            options.heartbeats,
            health_status,
            options.heartbeat_s,
            clock,
        )
        loops["heartbeats"] = heartbeats
    return loops


async def _try_initial_node_registration(
    node_status: NodeStatusUpdater,
    manifests: StaticPodManifestReader,
    certificates: ClientCertificateManager,
) -> None:
    """Try to register the Node at startup. Raises `DecubeError`.

    Only logs a warning if the API server is unreachable, or if it rejects the credentials of a node
    with static pods. The node status loop then retries.
    """
    try:
        await node_status.register()
    except (Unavailable, Unauthenticated) as error:
        cause = certificates.explain_certificate_error(error)
        # A certificate that is not valid yet means a clock that has not been set yet.
        is_rejected = certificates.has_expired or (
            isinstance(error, Unauthenticated) and cause is error
        )
        if is_rejected and not manifests.read():
            raise cause from None
        _log.warning("waiting for the server; only static pods start", error=cause.message)


async def _malloc_trim_periodically(clock: Clock) -> None:
    """Return freed heap memory to the OS, which glibc would keep after a burst of pod starts."""
    while True:
        await clock.sleep(_MEMORY_RELEASE_INTERVAL_S)
        release_free_memory()


async def _run_tasks_with_restart(loops: Mapping[str, Loop], events: NodeEventRecorder) -> None:
    """Run tasks concurrently. After an unexpected error, record an event and restart the task."""
    report = partial(events.record_node_event, "TaskCrashed", is_warning=True)
    freeze_startup_objects()
    try:
        async with asyncio.TaskGroup() as tasks:
            for name, run in loops.items():
                task = NamedTask(f"agent-{name}", run)
                tasks.create_task(run_supervised(task, on_failure=report), name=task.name)
    except* StartFailure as failures:
        raise failures.exceptions[0] from None


def _build_legacy_status_endpoint_body(
    options: AgentOptions, version: str, client_config: ClientConfig
) -> dict[str, Any]:
    """Return the body of the agent's `/status`, in the format of DeCube's predecessor Mube."""
    return {
        "node": options.name,
        "runtime": version.partition("://")[0],
        "version": GIT_VERSION,
        "capacity": options.pods_max,
        "apiServer": options.heartbeats or client_config.destination.address,
        **options.reported,
    }
