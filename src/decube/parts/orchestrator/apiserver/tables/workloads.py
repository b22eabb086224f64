"""Tables of kinds that own pods."""

from __future__ import annotations

from datetime import datetime
from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.apiserver.tables.columns import (
    AGE,
    NAME,
    NONE,
    Column,
    at,
    containers,
    duration,
    number_of,
    selector,
    since,
)

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.metadata import Object

_JOB_STATES: Final = (
    ("Complete", "Complete"),
    ("Failed", "Failed"),
    ("Suspended", "Suspended"),
    ("FailureTarget", "FailureTarget"),
    ("SuccessCriteriaMet", "SuccessCriteriaMet"),
)
_TEMPLATE: Final = containers("spec.template.spec")
_SELECTOR: Final = selector("spec.selector")


def _count(name: str, path: str) -> Column:
    return Column(name, at(path, 0), "integer")


def _ready(item: Object, now: datetime) -> str:
    wanted, found = at("spec.replicas", 0)(item, now), at("status.readyReplicas", 0)(item, now)
    return f"{found}/{wanted}"


def _job_status(job: Object, _: datetime) -> str:
    conditions = job.get("status", {}).get("conditions") or ()
    met = {one["type"] for one in conditions if one["status"] == "True"}
    if not met & {"Complete", "Failed"} and job["metadata"].get("deletionTimestamp"):
        return "Terminating"
    return next((text for kind, text in _JOB_STATES if kind in met), "Running")


def _completions(job: Object, _: datetime) -> str:
    spec, succeeded = job["spec"], job.get("status", {}).get("succeeded", 0)
    if spec.get("completions") is not None:
        return f"{succeeded}/{spec['completions']}"
    parallelism = spec.get("parallelism") or 0
    return f"{succeeded}/1 of {parallelism}" if parallelism > 1 else f"{succeeded}/1"


def _job_duration(job: Object, now: datetime) -> str:
    status = job.get("status", {})
    if not status.get("startTime"):
        return ""
    end = status.get("completionTime")
    ended = datetime.fromisoformat(end) if end else now
    return duration((ended - datetime.fromisoformat(status["startTime"])).total_seconds())


def _last_schedule(item: Object, now: datetime) -> str:
    last = item.get("status", {}).get("lastScheduleTime")
    return since(last, now) if last else NONE


def _suspended(item: Object, _: datetime) -> str:
    suspend = item["spec"].get("suspend")
    return "<unset>" if suspend is None else str(suspend)


def _owner(item: Object, _: datetime) -> str:
    owners = item["metadata"].get("ownerReferences") or ()
    found = next((owner for owner in owners if owner.get("controller")), None)
    if found is None:
        return NONE
    group = found["apiVersion"].rpartition("/")[0]
    return f"{found['kind'].lower()}{'.' if group else ''}{group}/{found['name']}"


_REPLICAS: Final = (
    NAME,
    _count("Desired", "spec.replicas"),
    _count("Current", "status.replicas"),
    _count("Ready", "status.readyReplicas"),
    AGE,
    *_TEMPLATE,
    _SELECTOR,
)
WORKLOADS: Final = {
    "deployments.apps": (
        NAME,
        Column("Ready", _ready),
        _count("Up-to-date", "status.updatedReplicas"),
        _count("Available", "status.availableReplicas"),
        AGE,
        *_TEMPLATE,
        _SELECTOR,
    ),
    "replicasets.apps": _REPLICAS,
    "replicationcontrollers": _REPLICAS,
    "statefulsets.apps": (NAME, Column("Ready", _ready), AGE, *_TEMPLATE),
    "daemonsets.apps": (
        NAME,
        _count("Desired", "status.desiredNumberScheduled"),
        _count("Current", "status.currentNumberScheduled"),
        _count("Ready", "status.numberReady"),
        _count("Up-to-date", "status.updatedNumberScheduled"),
        _count("Available", "status.numberAvailable"),
        Column(
            "Node Selector",
            lambda item, now: (
                ",".join(
                    f"{key}={value}"
                    for key, value in at("spec.template.spec.nodeSelector", {})(item, now).items()
                )
                or NONE
            ),
        ),
        AGE,
        *_TEMPLATE,
        _SELECTOR,
    ),
    "jobs.batch": (
        NAME,
        Column("Status", _job_status),
        Column("Completions", _completions),
        Column("Duration", _job_duration),
        AGE,
        *_TEMPLATE,
        _SELECTOR,
    ),
    "cronjobs.batch": (
        NAME,
        Column("Schedule", at("spec.schedule")),
        Column("Timezone", at("spec.timeZone", NONE)),
        Column("Suspend", _suspended, "boolean"),
        Column("Active", number_of("status.active"), "integer"),
        Column("Last Schedule", _last_schedule),
        AGE,
        *containers("spec.jobTemplate.spec.template.spec"),
        selector("spec.jobTemplate.spec.selector"),
    ),
    "controllerrevisions.apps": (
        NAME,
        Column("Controller", _owner),
        Column("Revision", at("revision", 0)),
        AGE,
    ),
    "poddisruptionbudgets.policy": (
        NAME,
        Column("Min Available", at("spec.minAvailable", "N/A")),
        Column("Max Unavailable", at("spec.maxUnavailable", "N/A")),
        _count("Allowed Disruptions", "status.disruptionsAllowed"),
        AGE,
    ),
}
