"""Keeps the CronJobs, pod templates and disruption budgets of release a9347073 working."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.kube import kinds
from decube.kube.metadata import with_annotations
from decube.kube.workloads import job_finished_condition
from decube.orchestrator.migrations.cron_rules import do_cron_rules_differ
from decube.orchestrator.migrations.planning import Change, plan_mark
from decube.registry.upgrade_marks import (
    DEBIAN_CRON,
    MIN_AVAILABLE,
    OLD_TEMPLATE,
    REVIEW,
    find_template_faults,
)

if TYPE_CHECKING:
    from typing import Any

    from decube.kube.api import CronJob, PodDisruptionBudget
    from decube.kube.kinds import ResourceKind
    from decube.orchestrator.migrations.planning import MigrationContext

KINDS_WITH_TEMPLATES: Final[tuple[ResourceKind, ...]] = (
    kinds.CRON_JOBS,
    kinds.DAEMON_SETS,
    kinds.DEPLOYMENTS,
    kinds.JOBS,
    kinds.REPLICA_SETS,
    kinds.REPLICATION_CONTROLLERS,
    kinds.STATEFUL_SETS,
)


def plan_cron_rules(
    kind: ResourceKind, cron_job: CronJob, context: MigrationContext
) -> Change | None:
    """Keep the times of a CronJob, or ask for its review if they have changed already."""
    schedule, zone = cron_job["spec"]["schedule"], cron_job["spec"].get("timeZone", "")
    if not do_cron_rules_differ(schedule, zone, context.now.year):
        return None
    if context.record.is_direct:
        message = f'keeps the times of Debian\'s cron for "{schedule}", which differ in Kubernetes'
        return plan_mark(kind, cron_job, DEBIAN_CRON, message)
    message = f'was written for Debian\'s cron, but "{schedule}" has other times in Kubernetes'
    return plan_mark(kind, cron_job, REVIEW, message)


def plan_old_template(kind: ResourceKind, workload: Any, _: MigrationContext) -> Change | None:  # noqa: ANN401 - one of seven kinds
    """Let a workload create pods from a template that newer validation rejects."""
    fault = next(find_template_faults(workload), "")
    if not fault or (kind is kinds.JOBS and job_finished_condition(workload)):
        return None
    message = f"has a template with {fault}, which only workloads from before the upgrade may use"
    return plan_mark(kind, workload, OLD_TEMPLATE, message)


def plan_min_available(
    _kind: ResourceKind, budget: PodDisruptionBudget, _: MigrationContext
) -> Change | None:
    """Let a budget with neither bound allow all evictions. In Kubernetes it allows none."""
    spec = budget.get("spec", {})
    if spec.get("minAvailable") is not None or spec.get("maxUnavailable") is not None:
        return None
    message = "gets minAvailable: 0, because a budget with neither bound now blocks evictions"
    migrated: PodDisruptionBudget = {**budget, "spec": {**spec, "minAvailable": 0}}
    return Change(with_annotations(migrated, {MIN_AVAILABLE: message}), message)
