"""The rules of CronJobs."""

from __future__ import annotations

import copy
from typing import TYPE_CHECKING, Final
from zoneinfo import ZoneInfo

from decube.parts.orchestrator.registry.strategies.base import Described
from decube.parts.orchestrator.registry.strategies.workloads.jobs import (
    check_job_spec,
    default_job_spec,
)
from decube.parts.orchestrator.registry.strategies.workloads.schedules import Schedule
from decube.parts.orchestrator.validation.pod_specs import default_pod_spec
from decube.parts.orchestrator.validation.values import check_choice, check_not_negative

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.field_errors import FieldErrors
    from decube.parts.orchestrator.model.metadata import Object

_NAME_MAX: Final = 52
_POLICIES: Final = ("Allow", "Forbid", "Replace")


class CronJobs(Described):
    """Jobs at certain times."""

    def set_defaults(self, item: Object) -> None:
        """Set the defaults. Those of the Job follow when it is created."""
        spec = item["spec"]
        if not spec.get("concurrencyPolicy"):
            spec["concurrencyPolicy"] = "Allow"
        spec.setdefault("suspend", False)
        spec.setdefault("successfulJobsHistoryLimit", 3)
        spec.setdefault("failedJobsHistoryLimit", 1)
        default_pod_spec(spec["jobTemplate"]["spec"]["template"]["spec"])

    def validate(self, item: Object, causes: FieldErrors) -> None:
        """Check the spec."""
        spec = item["spec"]
        _check_schedule(spec.get("schedule", ""), causes)
        check_not_negative(spec, ("startingDeadlineSeconds",), "spec", causes)
        _check_zone(spec.get("timeZone"), causes)
        check_choice(spec["concurrencyPolicy"], _POLICIES, "spec.concurrencyPolicy", causes)
        job = copy.deepcopy(spec["jobTemplate"]["spec"])
        default_job_spec(job)
        check_job_spec(job, "spec.jobTemplate.spec", causes)
        if "selector" in job:
            text = "`selector` will be auto-generated"
            causes.invalid("spec.jobTemplate.spec.selector", job["selector"], text)
        if job["manualSelector"]:
            field = "spec.jobTemplate.spec.manualSelector"
            causes.unsupported(field, job["manualSelector"], ("nil", "false"))
        limits = ("successfulJobsHistoryLimit", "failedJobsHistoryLimit")
        check_not_negative(spec, limits, "spec", causes)

    def validate_create(self, item: Object, causes: FieldErrors) -> None:
        """Check also that the names of the Jobs will be valid."""
        self.validate(item, causes)
        name = item["metadata"].get("name", "")
        if len(name) > _NAME_MAX:
            causes.invalid("metadata.name", name, f"must be no more than {_NAME_MAX} characters")


def _check_schedule(text: str, causes: FieldErrors) -> None:
    field = "spec.schedule"
    if not text:
        causes.required(field)
    elif "TZ" in text:
        fault = "cannot use TZ or CRON_TZ in schedule, use timeZone field instead"
        causes.invalid(field, text, fault)
    else:
        try:
            Schedule(text)
        except ValueError as error:
            causes.invalid(field, text, str(error))


def _check_zone(name: str | None, causes: FieldErrors) -> None:
    field = "spec.timeZone"
    if name is None:
        return
    if not name:
        causes.invalid(field, name, "timeZone must be nil or non-empty string")
    elif name.lower() == "local":
        place = "https://www.iana.org/time-zones"
        text = f"timeZone must be an explicit time zone as defined in {place}"
        causes.invalid(field, name, text)
    else:
        try:
            ZoneInfo(name)
        except (KeyError, ValueError, OSError):
            causes.invalid(field, name, f"unknown time zone {name}")
