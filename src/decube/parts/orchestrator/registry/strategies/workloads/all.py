"""The rules of all kinds in these groups."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.registry.strategies.workloads.autoscalers import Autoscalers
from decube.parts.orchestrator.registry.strategies.workloads.cron_jobs import CronJobs
from decube.parts.orchestrator.registry.strategies.workloads.daemon_sets import (
    ControllerRevisions,
    DaemonSets,
)
from decube.parts.orchestrator.registry.strategies.workloads.deployments import (
    Deployments,
    ReplicaSets,
)
from decube.parts.orchestrator.registry.strategies.workloads.disruption_budgets import (
    DisruptionBudgets,
)
from decube.parts.orchestrator.registry.strategies.workloads.jobs import Jobs
from decube.parts.orchestrator.registry.strategies.workloads.stateful_sets import StatefulSets

if TYPE_CHECKING:
    from decube.parts.orchestrator.registry.strategies.base import Strategy

WORKLOADS: Final[dict[str, Strategy]] = {
    "controllerrevisions.apps": ControllerRevisions(),
    "cronjobs.batch": CronJobs(),
    "daemonsets.apps": DaemonSets(),
    "deployments.apps": Deployments(),
    "horizontalpodautoscalers.autoscaling": Autoscalers(),
    "jobs.batch": Jobs(),
    "poddisruptionbudgets.policy": DisruptionBudgets(),
    "replicasets.apps": ReplicaSets(),
    "statefulsets.apps": StatefulSets(),
}
