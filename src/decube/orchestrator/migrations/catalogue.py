"""All migrations, in the order in which they run. Their names are stored, and never change."""

from __future__ import annotations

from typing import Final

from decube.kube import kinds
from decube.orchestrator.migrations import api_server, nodes, roles, volumes, workloads
from decube.orchestrator.migrations.planning import Migration

MIGRATIONS: Final = (
    Migration(
        "reclaim-policies",
        (kinds.PERSISTENT_VOLUMES,),
        volumes.plan_reclaim_policy,
        reads=(kinds.STORAGE_CLASSES,),
    ),
    Migration("flow-schemas", (kinds.FLOW_SCHEMAS,), api_server.plan_flow_schema),
    Migration("api-services", (kinds.API_SERVICES,), api_server.plan_api_service),
    Migration("pod-cidrs", (kinds.NODES,), nodes.plan_pod_cidr),
    Migration("cron-rules", (kinds.CRON_JOBS,), workloads.plan_cron_rules),
    Migration("pod-templates", workloads.KINDS_WITH_TEMPLATES, workloads.plan_old_template),
    Migration("disruption-budgets", (kinds.POD_DISRUPTION_BUDGETS,), workloads.plan_min_available),
    Migration(
        "bindings",
        (kinds.CLUSTER_ROLE_BINDINGS, kinds.ROLE_BINDINGS),
        roles.plan_binding,
        reads=(kinds.CLUSTER_ROLES,),
    ),
    Migration(
        "cluster-roles",
        (kinds.CLUSTER_ROLES,),
        roles.plan_cluster_role,
        reads=(kinds.CLUSTER_ROLES,),
    ),
)
