"""The list of all controllers."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

from decube.parts.orchestrator.controllers.cron_jobs import CronJobs
from decube.parts.orchestrator.controllers.daemon_sets import DaemonSets
from decube.parts.orchestrator.controllers.definitions import CustomResourceDefinitions
from decube.parts.orchestrator.controllers.deployments import Deployments
from decube.parts.orchestrator.controllers.disruption_budgets import DisruptionBudgets
from decube.parts.orchestrator.controllers.endpoint_mirrors import EndpointMirrors
from decube.parts.orchestrator.controllers.endpoints import ServiceEndpoints
from decube.parts.orchestrator.controllers.ephemeral_volumes import EphemeralVolumes
from decube.parts.orchestrator.controllers.finished_job_pods import FinishedJobPods
from decube.parts.orchestrator.controllers.garbage_collection import GarbageCollection
from decube.parts.orchestrator.controllers.jobs import Jobs
from decube.parts.orchestrator.controllers.load_balancers import LoadBalancers
from decube.parts.orchestrator.controllers.local_volumes import (
    LocalStorageClass,
    LocalVolumes,
    ReleasedLocalVolumes,
)
from decube.parts.orchestrator.controllers.namespace_contents import NamespaceContents
from decube.parts.orchestrator.controllers.namespaces import Namespaces
from decube.parts.orchestrator.controllers.node_health import GRACE_S
from decube.parts.orchestrator.controllers.node_monitor import NodeMonitor
from decube.parts.orchestrator.controllers.nodes import Nodes
from decube.parts.orchestrator.controllers.pod_ranges import PodRanges
from decube.parts.orchestrator.controllers.policy_types import PolicyTypes
from decube.parts.orchestrator.controllers.quotas import Quotas
from decube.parts.orchestrator.controllers.replica_sets import ReplicaSets
from decube.parts.orchestrator.controllers.replication_controllers import ReplicationControllers
from decube.parts.orchestrator.controllers.role_aggregation import RoleAggregation
from decube.parts.orchestrator.controllers.running import Running, controller_name
from decube.parts.orchestrator.controllers.stateful_sets import StatefulSets
from decube.parts.orchestrator.controllers.storage_protection import (
    ClaimProtection,
    VolumeProtection,
)
from decube.parts.orchestrator.controllers.token_secrets import TokenSecrets
from decube.parts.orchestrator.controllers.volume_attachments import VolumeAttachments
from decube.parts.orchestrator.controllers.volume_binding import ClaimBinding, VolumePhases
from decube.parts.orchestrator.registry.custom.rule_process import RuleProcess

if TYPE_CHECKING:
    from collections.abc import Awaitable, Iterable

    from decube.kit.clock import Clock
    from decube.parts.orchestrator.controllers.running import Planner
    from decube.parts.orchestrator.identity.token_key import TokenKey
    from decube.parts.orchestrator.registry.feeds_of_kinds import WatchCaches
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
        CustomResourceDefinitions(feeds.relations),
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
        Namespaces(feeds.relations),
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
        return PolicyTypes(resources, feeds, RuleProcess(), clock, status).run()

    return {
        **_with_garbage_collector(resources, feeds, clock, planned),
        "node-monitor": monitor_nodes,
        "policy-types": check_policy_types,
    }


def deleting_controllers(resources: Registry, feeds: WatchCaches, clock: Clock) -> dict[str, Start]:
    """Return the controllers that complete deletions. Several servers can run them at once."""
    planned = (
        ClaimProtection(feeds),
        CustomResourceDefinitions(feeds.relations),
        FinishedJobPods(),
        Namespaces(feeds.relations),
        VolumeProtection(),
    )
    return _with_garbage_collector(resources, feeds, clock, planned)


def _with_garbage_collector(
    resources: Registry, feeds: WatchCaches, clock: Clock, planned: Iterable[Planner]
) -> dict[str, Start]:
    def collect_garbage(status: ControllerStatus) -> Awaitable[None]:
        return GarbageCollection(resources, feeds.relations, clock, status).run()

    def run_planner(planner: Planner, status: ControllerStatus) -> Awaitable[None]:
        return Running(planner, resources, feeds, clock, status).run()

    return {
        "relations": lambda _: feeds.relations.run(),
        "garbage-collector": collect_garbage,
        **{controller_name(planner): partial(run_planner, planner) for planner in planned},
    }
