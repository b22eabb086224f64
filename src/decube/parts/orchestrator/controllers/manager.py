"""The list of all controllers."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

from decube.parts.orchestrator.controllers.admission_policy_status import PolicyTypes
from decube.parts.orchestrator.controllers.cluster_role_aggregation import RoleAggregation
from decube.parts.orchestrator.controllers.cron_job import CronJobs
from decube.parts.orchestrator.controllers.custom_resource_definition import (
    CustomResourceDefinitions,
)
from decube.parts.orchestrator.controllers.daemon_set.controller import DaemonSets
from decube.parts.orchestrator.controllers.deployment.controller import Deployments
from decube.parts.orchestrator.controllers.disruption import DisruptionBudgets
from decube.parts.orchestrator.controllers.endpoints.controller import ServiceEndpoints
from decube.parts.orchestrator.controllers.endpoints.mirroring import EndpointMirrors
from decube.parts.orchestrator.controllers.finished_job_pods import FinishedJobPods
from decube.parts.orchestrator.controllers.garbage_collector.controller import GarbageCollection
from decube.parts.orchestrator.controllers.job.controller import Jobs
from decube.parts.orchestrator.controllers.load_balancer import LoadBalancers
from decube.parts.orchestrator.controllers.namespace import Namespaces
from decube.parts.orchestrator.controllers.namespace_contents import NamespaceContents
from decube.parts.orchestrator.controllers.node_ipam import PodRanges
from decube.parts.orchestrator.controllers.node_lifecycle.controller import Nodes
from decube.parts.orchestrator.controllers.node_lifecycle.health import GRACE_S
from decube.parts.orchestrator.controllers.node_lifecycle.monitor import NodeMonitor
from decube.parts.orchestrator.controllers.replica_set import ReplicaSets
from decube.parts.orchestrator.controllers.replication_controllers import ReplicationControllers
from decube.parts.orchestrator.controllers.resource_quota import Quotas
from decube.parts.orchestrator.controllers.runtime.runner import Running, controller_name
from decube.parts.orchestrator.controllers.service_account import TokenSecrets
from decube.parts.orchestrator.controllers.stateful_set.controller import StatefulSets
from decube.parts.orchestrator.controllers.volumes.attach_detach import VolumeAttachments
from decube.parts.orchestrator.controllers.volumes.binding import ClaimBinding, VolumePhases
from decube.parts.orchestrator.controllers.volumes.ephemeral import EphemeralVolumes
from decube.parts.orchestrator.controllers.volumes.local import (
    LocalStorageClass,
    LocalVolumes,
    ReleasedLocalVolumes,
)
from decube.parts.orchestrator.controllers.volumes.protection import (
    ClaimProtection,
    VolumeProtection,
)
from decube.parts.orchestrator.registry.cel.evaluator import CelEvaluator

if TYPE_CHECKING:
    from collections.abc import Awaitable, Iterable

    from decube.kit.clock import Clock
    from decube.parts.orchestrator.controllers.runtime.runner import Planner
    from decube.parts.orchestrator.identity.token_key import TokenKey
    from decube.parts.orchestrator.registry.cache.watch_caches import WatchCaches
    from decube.parts.orchestrator.registry.service import Registry
    from decube.reconcile.supervisor import ControllerStatus, Start


def planners(
    feeds: WatchCaches, authority: str, token_key: TokenKey | None = None
) -> tuple[Planner, ...]:
    """Return one of each controller. Without a key, Secrets get no tokens."""
    return (
        *(() if token_key is None else (TokenSecrets(token_key, authority),)),
        ClaimBinding(),
        ClaimProtection(feeds),
        CronJobs(),
        CustomResourceDefinitions(feeds.owner_graph),
        DaemonSets(),
        Deployments(),
        DisruptionBudgets(feeds.catalogue),
        EndpointMirrors(),
        EphemeralVolumes(),
        FinishedJobPods(),
        Jobs(),
        LoadBalancers(),
        LocalStorageClass(),
        LocalVolumes(),
        NamespaceContents(authority),
        Namespaces(feeds.owner_graph),
        Nodes(),
        PodRanges(),
        Quotas(feeds),
        ReleasedLocalVolumes(),
        ReplicaSets(),
        ReplicationControllers(),
        RoleAggregation(),
        ServiceEndpoints(),
        StatefulSets(),
        VolumeAttachments(),
        VolumePhases(),
        VolumeProtection(),
    )


def controllers(
    resources: Registry,
    feeds: WatchCaches,
    clock: Clock,
    planned: Iterable[Planner],
    node_grace_s: float = GRACE_S,
) -> dict[str, Start]:
    """Return the controllers of these planners and those without a planner, by name."""

    def monitor_nodes(_: ControllerStatus) -> Awaitable[None]:
        return NodeMonitor(resources, feeds, clock, node_grace_s).run()

    def check_policy_types(status: ControllerStatus) -> Awaitable[None]:
        return PolicyTypes(resources, feeds, CelEvaluator(), clock, status).run()

    return {
        **_with_garbage_collector(resources, feeds, clock, planned),
        "node-monitor": monitor_nodes,
        "policy-types": check_policy_types,
    }


def deleting_controllers(resources: Registry, feeds: WatchCaches, clock: Clock) -> dict[str, Start]:
    """Return the controllers that complete deletions. Several servers can run them at once."""
    planned = (
        ClaimProtection(feeds),
        CustomResourceDefinitions(feeds.owner_graph),
        FinishedJobPods(),
        Namespaces(feeds.owner_graph),
        VolumeProtection(),
    )
    return _with_garbage_collector(resources, feeds, clock, planned)


def _with_garbage_collector(
    resources: Registry, feeds: WatchCaches, clock: Clock, planned: Iterable[Planner]
) -> dict[str, Start]:
    def collect_garbage(status: ControllerStatus) -> Awaitable[None]:
        return GarbageCollection(resources, feeds.owner_graph, clock, status).run()

    def run_planner(planner: Planner, status: ControllerStatus) -> Awaitable[None]:
        return Running(planner, resources, feeds, clock, status).run()

    return {
        "relations": lambda _: feeds.owner_graph.run(),
        "garbage-collector": collect_garbage,
        **{controller_name(planner): partial(run_planner, planner) for planner in planned},
    }
