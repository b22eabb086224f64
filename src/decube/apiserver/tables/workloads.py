"""The columns of workloads, autoscalers and disruption budgets."""

from __future__ import annotations

from datetime import datetime
from typing import TYPE_CHECKING, Any, Final

from decube.apiserver.tables.columns import (
    AGE,
    NAME,
    NONE,
    Column,
    container_name_and_image_columns,
    field_cell_renderer,
    format_age,
    human_duration,
    item_count_cell_renderer,
    selector_column,
)
from decube.kube.metadata import Object, controller_of, is_terminating
from decube.kube.workloads import job_finished_condition, true_job_conditions_by_type

if TYPE_CHECKING:
    from decube.kube.api import ControllerRevision, CronJob, Job

_JOB_STATES: Final = ("Complete", "Failed", "Suspended", "FailureTarget", "SuccessCriteriaMet")
_TEMPLATE: Final = container_name_and_image_columns("spec.template.spec")
_SELECTOR: Final = selector_column("spec.selector")
_METRICS_SHOWN_MAX: Final = 2
_RESOURCE_METRICS: Final = ("Resource", "ContainerResource")
_UNKNOWN: Final = "<unknown>"


def _integer_field_column(name: str, path: str) -> Column:
    return Column(name, field_cell_renderer(path, 0), "integer")


def _format_ready_replicas(obj: Object, now: datetime) -> str:
    desired, ready = (
        field_cell_renderer("spec.replicas", 0)(obj, now),
        field_cell_renderer("status.readyReplicas", 0)(obj, now),
    )
    return f"{ready}/{desired}"


def _format_job_status(job: Job, _: datetime) -> str:
    met = true_job_conditions_by_type(job.get("status", {}))
    if not job_finished_condition(job) and is_terminating(job):
        return "Terminating"
    return next((state for state in _JOB_STATES if state in met), "Running")


def _format_job_completions(job: Job, _: datetime) -> str:
    spec, succeeded = job["spec"], job.get("status", {}).get("succeeded", 0)
    if spec.get("completions") is not None:
        return f"{succeeded}/{spec['completions']}"
    parallelism = spec.get("parallelism") or 0
    return f"{succeeded}/1 of {parallelism}" if parallelism > 1 else f"{succeeded}/1"


def _format_job_duration(job: Job, now: datetime) -> str:
    status = job.get("status", {})
    if not status.get("startTime"):
        return ""
    end = status.get("completionTime")
    ended = datetime.fromisoformat(end) if end else now
    return human_duration((ended - datetime.fromisoformat(status["startTime"])).total_seconds())


def _format_last_schedule_time(cron_job: CronJob, now: datetime) -> str:
    last = cron_job.get("status", {}).get("lastScheduleTime")
    return format_age(last, now) if last else NONE


def _format_cron_job_suspend(cron_job: CronJob, _: datetime) -> str:
    suspend = cron_job["spec"].get("suspend")
    return "<unset>" if suspend is None else str(suspend)


def _format_controller_revision_owner(revision: ControllerRevision, _: datetime) -> str:
    owner = controller_of(revision)
    if owner is None:
        return NONE
    group = owner["apiVersion"].rpartition("/")[0]
    return f"{owner['kind'].lower()}{'.' if group else ''}{group}/{owner['name']}"


_REPLICAS: Final = (
    NAME,
    _integer_field_column("Desired", "spec.replicas"),
    _integer_field_column("Current", "status.replicas"),
    _integer_field_column("Ready", "status.readyReplicas"),
    AGE,
    *_TEMPLATE,
    _SELECTOR,
)
WORKLOAD_COLUMNS: Final = {
    "deployments.apps": (
        NAME,
        Column("Ready", _format_ready_replicas),
        Column("Up-to-date", field_cell_renderer("status.updatedReplicas", 0)),
        Column("Available", field_cell_renderer("status.availableReplicas", 0)),
        AGE,
        *_TEMPLATE,
        _SELECTOR,
    ),
    "replicasets.apps": _REPLICAS,
    "replicationcontrollers": _REPLICAS,
    "statefulsets.apps": (NAME, Column("Ready", _format_ready_replicas), AGE, *_TEMPLATE),
    "daemonsets.apps": (
        NAME,
        _integer_field_column("Desired", "status.desiredNumberScheduled"),
        _integer_field_column("Current", "status.currentNumberScheduled"),
        _integer_field_column("Ready", "status.numberReady"),
        _integer_field_column("Up-to-date", "status.updatedNumberScheduled"),
        _integer_field_column("Available", "status.numberAvailable"),
        selector_column("spec.template.spec.nodeSelector", name="Node Selector", is_wide=False),
        AGE,
        *_TEMPLATE,
        _SELECTOR,
    ),
    "jobs.batch": (
        NAME,
        Column("Status", _format_job_status),
        Column("Completions", _format_job_completions),
        Column("Duration", _format_job_duration),
        AGE,
        *_TEMPLATE,
        _SELECTOR,
    ),
    "cronjobs.batch": (
        NAME,
        Column("Schedule", field_cell_renderer("spec.schedule")),
        Column("Timezone", field_cell_renderer("spec.timeZone", NONE)),
        Column("Suspend", _format_cron_job_suspend, "boolean"),
        Column("Active", item_count_cell_renderer("status.active"), "integer"),
        Column("Last Schedule", _format_last_schedule_time),
        AGE,
        *container_name_and_image_columns("spec.jobTemplate.spec.template.spec"),
        selector_column("spec.jobTemplate.spec.selector"),
    ),
    "controllerrevisions.apps": (
        NAME,
        Column("Controller", _format_controller_revision_owner),
        Column("Revision", field_cell_renderer("revision", 0)),
        AGE,
    ),
    "poddisruptionbudgets.policy": (
        NAME,
        Column("Min Available", field_cell_renderer("spec.minAvailable", "N/A")),
        Column("Max Unavailable", field_cell_renderer("spec.maxUnavailable", "N/A")),
        _integer_field_column("Allowed Disruptions", "status.disruptionsAllowed"),
        AGE,
    ),
}


def _format_hpa_metric(metric: dict[str, Any], current: dict[str, Any]) -> str:
    """Return the current and the target value of a metric, such as `cpu: 12%/50%`."""
    field = metric["type"][0].lower() + metric["type"][1:]
    target = metric[field]["target"]
    measured = current.get(field, {}).get("current", {})
    if metric["type"] not in _RESOURCE_METRICS:
        if target.get("averageValue") is None:
            return f"{measured.get('value', _UNKNOWN)}/{target.get('value')}"
        suffix = "" if metric["type"] == "Pods" else " (avg)"
        return f"{measured.get('averageValue', _UNKNOWN)}/{target['averageValue']}{suffix}"
    name = metric[field]["name"]
    if target.get("averageValue") is not None:
        return f"{name}: {measured.get('averageValue', _UNKNOWN)}/{target['averageValue']}"
    percent = measured.get("averageUtilization")
    utilization = _UNKNOWN if percent is None else f"{percent}%"
    return f"{name}: {utilization}/{target.get('averageUtilization')}%"


def _format_hpa_targets(autoscaler: Object, _: datetime) -> str:
    metrics = autoscaler["spec"].get("metrics") or ()
    current = autoscaler.get("status", {}).get("currentMetrics") or []
    measured: list[Object] = [*current, *[{}] * (len(metrics) - len(current))]
    formatted = [_format_hpa_metric(*pair) for pair in zip(metrics, measured, strict=False)]
    more = len(formatted) - _METRICS_SHOWN_MAX
    current_values = ", ".join(formatted[:_METRICS_SHOWN_MAX]) or NONE
    return f"{current_values} + {more} more..." if more > 0 else current_values


AUTOSCALER_COLUMNS: Final = {
    "horizontalpodautoscalers.autoscaling": (
        NAME,
        Column(
            "Reference",
            lambda obj, _: "{kind}/{name}".format(**obj["spec"]["scaleTargetRef"]),
        ),
        Column("Targets", _format_hpa_targets),
        Column("MinPods", lambda obj, _: str(obj["spec"].get("minReplicas", "<unset>"))),
        Column("MaxPods", field_cell_renderer("spec.maxReplicas", 0)),
        Column("Replicas", field_cell_renderer("status.currentReplicas", 0)),
        AGE,
    ),
}
