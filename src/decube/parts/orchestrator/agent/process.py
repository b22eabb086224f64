"""Runs the agent until a signal. Its containers continue."""

from __future__ import annotations

import asyncio
import gc
from functools import partial
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import structlog

from decube.client.kubernetes.client import KubernetesClient
from decube.client.kubernetes.informer import Informer, SharedInformer
from decube.containers.client import ContainerRuntime
from decube.containers.managed_containerd import ManagedContainerd
from decube.kit.clock import SystemClock
from decube.kit.errors import Unauthenticated, Unavailable
from decube.kit.imports import import_dnspython
from decube.kit.memory import settle, share_one_heap
from decube.kit.reserved_directories import reserved
from decube.kit.supervision import run_supervised
from decube.kit.until_signal import run_until_signal
from decube.parts.orchestrator.agent.api_servers import Servers
from decube.parts.orchestrator.agent.certificate_rotation import Credentials
from decube.parts.orchestrator.agent.csi.mounter import CsiPlugin
from decube.parts.orchestrator.agent.eviction import enforce_storage_limits, evict_under_pressure
from decube.parts.orchestrator.agent.garbage_collection import NodeGarbageCollector
from decube.parts.orchestrator.agent.health import send_heartbeats, serve_health
from decube.parts.orchestrator.agent.network.policies import Policies
from decube.parts.orchestrator.agent.network.running import Network
from decube.parts.orchestrator.agent.network.setup import is_free
from decube.parts.orchestrator.agent.node_status import PODS_MAX, NodeHost, NodeStatusUpdater
from decube.parts.orchestrator.agent.pods.admission import NodeAdmission
from decube.parts.orchestrator.agent.pods.context import NodeContext
from decube.parts.orchestrator.agent.pods.manager import PodManager
from decube.parts.orchestrator.agent.pods.static_pods import ManifestDirectory, StaticPods
from decube.parts.orchestrator.agent.references import ReferencedObjects
from decube.parts.orchestrator.agent.resource_metrics import report_usage
from decube.parts.orchestrator.agent.runtime.cri_config import NodeConfig
from decube.parts.orchestrator.agent.streams.server import Tasks
from decube.parts.orchestrator.agent.volumes.local import LocalVolumes
from decube.parts.orchestrator.model.kinds import NODES
from decube.parts.orchestrator.model.networks import DNS_ADDRESS
from decube.parts.orchestrator.model.version import GIT_VERSION
from decube.parts.orchestrator.node_state.problems import NodeProblems
from decube.parts.orchestrator.node_state.services import ServiceInformers

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Mapping

    from decube.client.kubernetes.kubeconfig import ClientConfig
    from decube.kit.clock import Clock
    from decube.parts.orchestrator.agent.options import AgentOptions

    Work = Callable[[], Awaitable[None]]

GC_THRESHOLDS: Final = (5_000, 20, 20)
"""How many new objects there are between garbage collections."""
_log = structlog.get_logger("decube.agent")


class _Task(NamedTuple):
    name: str
    run: Work


def run(access: ClientConfig, options: AgentOptions, ready: Callable[[], None]) -> int:
    """Run the pods of this machine. Raises `DecubeError` if the start fails."""
    # Each decoded object has hundreds of parts, so the usual 700 would mean one for each object.
    gc.set_threshold(*GC_THRESHOLDS)
    share_one_heap()
    import_dnspython()
    with reserved(options.data, "an agent"):
        run_until_signal(_run(access, options, ready))
    return 0


async def _run(access: ClientConfig, options: AgentOptions, ready: Callable[[], None]) -> None:
    servers, clock = Servers(access, options.data / "servers"), SystemClock()
    access = servers.access
    containerd = ManagedContainerd(options.containerd)
    await containerd.ensure()
    api, runtime = KubernetesClient(access), ContainerRuntime(options.containerd)
    version = (await runtime.version()).replace(" ", "://", 1)
    machine = NodeHost(options.name, options.address, version, options.data)
    facts = NodeConfig(options.logs, machine.memory_bytes, cluster_dns=(DNS_ADDRESS,))
    objects = ServiceInformers(api)
    manifests = ManifestDirectory(options.static_pods, options.name, clock)
    problems, policies = NodeProblems(owns_network=is_free(options.cni)), None
    if problems.owns_network:
        policies = Policies(api, access, runtime, options.name, clock, problems=problems)
    references = ReferencedObjects(api, objects.services, machine.allocatable(), clock)
    csi = CsiPlugin(api, references, options, clock)
    local = LocalVolumes(api, options.name, options.data, problems)
    node = NodeContext(
        api,
        runtime,
        clock,
        references=references,
        policies=policies,
        static_pods=StaticPods(api, manifests, options.name),
        name=options.name,
        address=options.address,
        config=facts,
        directory=options.data,
        csi=csi.volumes,
        local=local,
    )
    nodes = _own_node(api, options.name)
    registration = NodeStatusUpdater(
        api, runtime, machine, nodes, clock, problems=problems, events=node.events
    )
    pods = PodManager(api, node, NodeAdmission(options.unsafe_sysctls, registration.allocatable))
    credentials = Credentials(
        access, options.kubeconfig, clock, node=options.name if options.has_joined else ""
    )
    await _register(registration, manifests, credentials)
    cleaning, network = (
        NodeGarbageCollector(runtime, facts, clock),
        Network(api, options, problems, clock),
    )
    about = _about(options, version, access)
    work: dict[str, Work] = {
        "registration": partial(registration.run, ready),
        "own-node": nodes.run,
        "services": objects.run,
        "servers": partial(servers.follow, objects),
        "events": node.events.run,
        "pods": pods.run,
        "pressure": partial(
            evict_under_pressure, node, options.data, pods.bound_pods, cleaning.reclaim_disk
        ),
        "storage-limits": partial(enforce_storage_limits, node, pods.bound_pods),
        "volumes": node.volumes.run,
        "local-volumes": partial(local.run, nodes),
        "csi": csi.run,
        "usage": partial(report_usage, api, runtime, options.name, clock),
        "cleaning": cleaning.run,
        "streams": Tasks(servers, node).run,
        "health": partial(serve_health, options.health, about, credentials.metrics),
        "certificate": credentials.run,
        "network": partial(network.run, servers.places, nodes, objects, policies),
    }
    try:
        await _run_together(work | _optional_work(options, about, containerd, clock))
    finally:
        node.prober.close()
        await runtime.close()
        api.close()


def _own_node(api: KubernetesClient, name: str) -> SharedInformer:
    selector = {"fieldSelector": f"metadata.name={name}"}
    return SharedInformer(Informer(api, NODES, selector))


def _optional_work(
    options: AgentOptions, about: dict[str, Any], containerd: ManagedContainerd, clock: Clock
) -> dict[str, Work]:
    """Return the tasks that only some agents have."""
    work: dict[str, Work] = {}
    if containerd.is_own():
        work["containerd"] = partial(containerd.supervise, clock)
    if options.heartbeats:
        beat = partial(send_heartbeats, options.heartbeats, about, options.heartbeat_s, clock)
        work["heartbeats"] = beat
    return work


async def _register(
    registration: NodeStatusUpdater, manifests: ManifestDirectory, credentials: Credentials
) -> None:
    """Register the node, later if it has static pods and no server. Raises `DecubeError`."""
    try:
        await registration.register()
    except (Unavailable, Unauthenticated) as error:
        cause = credentials.explain(error)
        if not manifests.read():
            raise cause from None
        _log.warning("only static pods run until the server answers", error=cause.message)


async def _run_together(work: Mapping[str, Work]) -> None:
    """Run tasks that each start again after an unexpected error."""
    settle()
    async with asyncio.TaskGroup() as tasks:
        for name, run in work.items():
            task = _Task(f"agent-{name}", run)
            tasks.create_task(run_supervised(task), name=task.name)


def _about(options: AgentOptions, version: str, access: ClientConfig) -> dict[str, Any]:
    """Return what Mube's interface says about a node."""
    return {
        "node": options.name,
        "runtime": version.partition("://")[0],
        "version": GIT_VERSION,
        "capacity": PODS_MAX,
        "apiServer": options.heartbeats or access.destination.address,
        **options.reported,
    }
