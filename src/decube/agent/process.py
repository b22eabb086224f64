"""The node agent's entry point: its start-up, and the supervision of its tasks until a stop signal.

The components and their tasks are in `wiring/`.
"""

from __future__ import annotations

import asyncio
import gc
import os
from functools import partial
from typing import TYPE_CHECKING, Any, Final

import msgspec
import structlog

from decube.agent.api_servers import ApiServerAddressTracker
from decube.agent.certificate_rotation import ClientCertificateManager, with_replaceable_tls
from decube.agent.cluster_networks import ClusterNetworkConfigLoader
from decube.agent.health import respond_to_health_request, send_legacy_node_heartbeats
from decube.agent.key_rotation import KeyRotationFollower
from decube.agent.kubelet_api.listener import KubeletPortListener
from decube.agent.network.cni_choice import apply_cni_choice, read_cni_choice
from decube.agent.network.cni_config import CniPaths
from decube.agent.network.reserved_addresses import ReservedAddressTracker
from decube.agent.node_name import save_node_name
from decube.agent.node_services.handover import (
    request_sockets_from_standby,
)
from decube.agent.pods.static_pods import StaticPodManifestReader
from decube.agent.wiring.components import AgentComponents
from decube.agent.wiring.tasks import background_tasks
from decube.client.kubernetes.client import KubernetesClient
from decube.cri.client import ContainerRuntime
from decube.cri.managed_containerd import ManagedContainerd
from decube.kit.clock import Clock, SystemClock
from decube.kit.errors import Invalid, Unauthenticated, Unavailable
from decube.kit.exit_codes import StartFailure
from decube.kit.process.directory_lock import lock_directory
from decube.kit.process.installed_package import installed_package
from decube.kit.process.memory import (
    freeze_startup_objects,
    use_single_malloc_arena,
)
from decube.kit.process.open_files import raise_open_file_limit
from decube.kit.process.signals import run_until_signal
from decube.kit.supervision import NamedTask, run_supervised
from decube.kube.version import GIT_VERSION

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from decube.agent.events import NodeEventRecorder
    from decube.agent.node_status import NodeStatusUpdater
    from decube.agent.options import AgentOptions
    from decube.agent.wiring.tasks import Loop
    from decube.client.kubernetes.kubeconfig import ClientConfig

GC_THRESHOLDS: Final = (5_000, 20, 20)
"""The thresholds of Python's garbage collector, for `gc.set_threshold`."""
_POD_IPS_MAX: Final = 253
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
    client_config = with_replaceable_tls(client_config)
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
    components = AgentComponents(
        options, servers, api, runtime, version=version, networks=cluster.networks, clock=clock
    )
    await components.addresses.resolve_api_server_hostnames()
    await _try_initial_node_registration(components.node_status, components.manifests, certificates)
    health_status = _build_legacy_status_endpoint_body(options, version, client_config)
    loops = background_tasks(components, ready, handover, reserved)
    loops["certificate"] = partial(certificates.run, components.problems)
    health = partial(respond_to_health_request, health_status, certificates.format_expiry_metric)
    listener = KubeletPortListener(components.kubelet_api, health, api, components.node)
    loops["kubelet-port"] = partial(listener.run, *options.health)
    loops["key-rotation"] = KeyRotationFollower(components, certificates, listener).run
    loops["cluster-networks"] = partial(cluster.verify_config_matches_api_server, clock)
    loops |= _containerd_and_legacy_heartbeat_tasks(options, health_status, containerd, clock)
    try:
        await _run_tasks_with_restart(loops, components.node.events)
    finally:
        components.node.prober.close()
        await runtime.close()
        api.close()


async def _read_runtime_version(runtime: ContainerRuntime, options: AgentOptions) -> str:
    """Return the Node's `containerRuntimeVersion`. Raises `Unavailable`."""
    try:
        return (await runtime.version()).replace(" ", "://", 1)
    except Unavailable as error:
        raise Unavailable(
            f"no container runtime responds at {options.containerd}",
            hint="start it; `decube agent check` says how",
        ) from error


def _has_static_pods(options: AgentOptions, clock: Clock) -> bool:
    return bool(StaticPodManifestReader(options.static_pods, options.name, clock).read())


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
