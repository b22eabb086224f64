"""The background tasks of a node agent, by name and grouped by subject.

Each task is supervised: after an unexpected error it is recorded as an event and starts again. An
optional component waits until it is needed and only then imports its code, as
`_hold_virtual_addresses` does.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Final

from decube.agent.backups.activation import NodeBackups
from decube.agent.eviction import (
    evict_pods_over_storage_limits,
    evict_pods_under_node_pressure,
)
from decube.agent.monitoring.loopback_listeners import report_loopback_listeners
from decube.agent.network.cni_monitor import CniMonitor
from decube.agent.node_services.manager import DnsAndApiProxyManager
from decube.agent.node_shutdown import NodeShutdownManager
from decube.agent.node_state.problems import AGENT_DEGRADED, NodeProblemType
from decube.agent.replicas.activation import NodeReplicas
from decube.agent.replicas.context import ReplicaContext
from decube.agent.resource_metrics import report_resource_usage_periodically
from decube.agent.streams.server import PodStreamingServer
from decube.agent.usage_history import UsageHistoryRecorder
from decube.kit.process.installed_package import installed_package
from decube.kit.process.memory import (
    release_free_memory,
)
from decube.kube.replicated_volumes import copy_node_of
from decube.model.problems import PACKAGE_REPLACED

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from decube.agent.network.reserved_addresses import ReservedAddressTracker
    from decube.agent.node_services.handover import (
        InheritedListeningSockets,
    )
    from decube.agent.wiring.components import AgentComponents
    from decube.kit.clock import Clock

    Loop = Callable[[], Awaitable[None]]

_MEMORY_RELEASE_INTERVAL_S: Final = 60.0
_PACKAGE_REPLACED: Final = NodeProblemType(AGENT_DEGRADED, PACKAGE_REPLACED)


def background_tasks(
    agent: AgentComponents,
    ready: Callable[[str], None],
    handover: InheritedListeningSockets | None,
    reserved: ReservedAddressTracker,
) -> dict[str, Loop]:
    """Return the tasks that every agent runs, by name."""
    options, servers, services = agent.options, agent.servers, agent.services
    node = agent.node
    pods = agent.pods.list_admitted_pods
    find_writers = agent.pods.find_pods_that_may_write
    backups = NodeBackups(options.data, node.runtime, pods, find_writers, node.pauses, node.trash)
    replicas = NodeReplicas(_replica_context(agent))
    cni = CniMonitor(options, node.config.networks, agent.problems, pods)
    return {
        "reservation": partial(agent.reservation.run, node.runtime, pods, agent.clock),
        "cni": partial(cni.run, agent.api, agent.clock),
        "node-status": partial(agent.node_status.run, lambda: ready(agent.addresses.primary_ip)),
        "addresses": agent.addresses.run,
        "watches": agent.watches.run,
        "own-node": agent.nodes.run,
        "services": services.run,
        "servers": partial(servers.run, services),
        "events": node.events.run,
        "pods": agent.pods.run,
        "shutdown": _shutdown_manager(agent).run,
        "eviction": partial(
            evict_pods_under_node_pressure,
            node,
            agent.pressure,
            agent.pods,
            agent.collector.remove_images_under_disk_pressure,
        ),
        "storage-limits": partial(evict_pods_over_storage_limits, node, agent.pods),
        "memory": partial(_malloc_trim_periodically, agent.clock),
        "package": partial(installed_package().watch, partial(_report_package_problem, agent)),
        "streams": PodStreamingServer(
            servers, node, agent.kubelet_api, backups, replicas, agent.watches.reconnection_jitter_s
        ).run,
        "backups": backups.run,
        "replicas": replicas.run,
        "volume-snapshots": partial(backups.report_snapshots, agent.api, agent.nodes),
        "devices": agent.devices.run,
        **_storage_tasks(agent),
        **_image_tasks(agent),
        **_monitoring_tasks(agent),
        **_network_tasks(agent, handover, reserved),
    }


def _shutdown_manager(agent: AgentComponents) -> NodeShutdownManager:
    manager = NodeShutdownManager(
        agent.pods,
        agent.node_status,
        agent.node.events,
        agent.options.shutdown_grace_period_s,
        agent.network.has_ready_peers,
    )
    manager.has_replicated_volumes = lambda: any(
        copy_node_of(volume) and volume.get("status", {}).get("phase") == "Bound"
        for volume in agent.local_volumes.volumes()
    )
    return manager


def _replica_context(agent: AgentComponents) -> ReplicaContext:
    return ReplicaContext(
        api=agent.api,
        data=agent.options.data.absolute(),
        local=agent.local_volumes,
        pauses=agent.node.pauses,
        list_pods=agent.pods.list_admitted_pods,
        find_writers=agent.pods.find_pods_that_may_write,
        is_fenced=agent.node.fences.covers,
    )


def _storage_tasks(agent: AgentComponents) -> dict[str, Loop]:
    return {
        "volumes": agent.node.volumes.run,
        "local-volumes": partial(agent.local_volumes.run, agent.nodes),
        "disk-images": agent.disk_images.run,
        "full-disk": agent.full_disk.run,
        "unnamed-volumes": agent.node.unnamed_volumes.run,
        "csi": agent.csi.run,
    }


def _image_tasks(agent: AgentComponents) -> dict[str, Loop]:
    node, images = agent.node, agent.image_sources
    return {
        "registries": partial(images.watch_registry_config_file, node.retry_image_pulls),
        "image-archives": partial(images.watch_image_archives, node.retry_image_pulls),
        "garbage-collection": agent.collector.run,
    }


def _monitoring_tasks(agent: AgentComponents) -> dict[str, Loop]:
    history = UsageHistoryRecorder(agent.node, agent.pods.list_admitted_pods, agent.options.data)
    return {
        "usage": partial(
            report_resource_usage_periodically,
            agent.api,
            agent.node.runtime,
            agent.options.name,
            agent.clock,
            history.observe,
        ),
        "usage-history": partial(
            history.outbox.run,
            agent.api,
            agent.servers,
            lambda: 2 * agent.watches.reconnection_jitter_s(),
        ),
        "loopback-listeners": partial(
            report_loopback_listeners,
            agent.node.runtime,
            agent.pods.list_admitted_pods,
            lambda: agent.services.services.objects.values(),  # noqa: PLW0108 - a list replaces them
            agent.node.events,
            agent.clock,
        ),
        "disk-usage": history.measure_disks_periodically,
        "last-logs": partial(agent.node.last_logs.outbox.run, agent.api, agent.servers),
    }


def _report_package_problem(agent: AgentComponents, problem: str) -> None:
    if problem:
        agent.problems.report(_PACKAGE_REPLACED, f"{problem}; its containers continue")
    else:
        agent.problems.clear(_PACKAGE_REPLACED)


def _network_tasks(
    agent: AgentComponents,
    handover: InheritedListeningSockets | None,
    reserved: ReservedAddressTracker,
) -> dict[str, Loop]:
    networks, data = agent.node.config.networks, agent.options.data
    node_services = DnsAndApiProxyManager(
        networks, agent.servers, data, agent.problems, agent.clock, handover=handover
    )
    return {
        "pod-cidrs": partial(agent.pod_cidrs.run, agent.nodes),
        "reserved-addresses": partial(
            reserved.run,
            agent.api,
            agent.nodes,
            networks,
            agent.network.host_ports.list_mappings,
        ),
        "virtual-addresses": partial(_hold_virtual_addresses, agent, reserved),
        "fences": partial(agent.node.fences.run, agent.nodes),
        "witness": partial(_watch_peers, agent),
        "connection-resets": partial(_reset_connections_to_lost_pods, agent),
        "network": partial(
            agent.network.run,
            node_services,
            agent.nodes,
            agent.services,
            agent.policies,
            machine=reserved.machine,
            record_service_warning=agent.node.events.record_service_warning,
        ),
    }


async def _hold_virtual_addresses(agent: AgentComponents, reserved: ReservedAddressTracker) -> None:
    await reserved.has_virtual_addresses.wait()
    from decube.agent.virtual_addresses import holder, manager  # noqa: PLC0415 - optional

    context = holder.HolderContext(
        agent.options.name,
        lambda: agent.addresses.own_addresses[0],
        agent.servers.client_config,
        agent.problems,
        agent.node.events,
        agent.clock,
    )
    servers, services, nodes = agent.servers.addresses, agent.services, agent.nodes
    await manager.VirtualAddressManager(context, reserved, servers, services, nodes).run()


async def _watch_peers(agent: AgentComponents) -> None:
    routes, report = agent.network.routes, agent.node_status.report_silent_peers
    await routes.wait_for_peers_change({})
    from decube.agent.network.silence.witness import Witness  # noqa: PLC0415 - optional

    await Witness(agent.options.name, routes, agent.servers.addresses, report, agent.clock).run()


async def _reset_connections_to_lost_pods(agent: AgentComponents) -> None:
    await agent.network.routes.wait_for_peers_change({})
    from decube.agent.network.silence.resets import ConnectionResetter  # noqa: PLC0415 - optional

    await ConnectionResetter(agent.network.routes, agent.services.slices, agent.problems).run()


async def _malloc_trim_periodically(clock: Clock) -> None:
    """Return freed heap memory to the OS, which glibc would keep after a burst of pod starts."""
    while True:
        await clock.sleep(_MEMORY_RELEASE_INTERVAL_S)
        release_free_memory()
