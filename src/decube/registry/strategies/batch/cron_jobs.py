"""The strategy of CronJobs."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final
from zoneinfo import ZoneInfo

from decube.kube.api import CronJob
from decube.kube.schema.json_values import deep_copy
from decube.kube.validation.pod_specs import set_pod_spec_defaults
from decube.kube.validation.values import validate_enum, validate_non_negative_fields
from decube.kube.validation.warnings.fields import non_dns_label_name_warnings
from decube.registry.strategies.base import Strategy
from decube.registry.strategies.batch.jobs import (
    job_spec_warnings,
    set_job_spec_defaults,
    validate_job_spec,
)
from decube.registry.strategies.batch.schedules import parse_schedule

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.kube.field_errors import FieldErrorList

_NAME_MAX: Final = 52
_CONCURRENCY_POLICIES: Final = ("Allow", "Forbid", "Replace")


class CronJobStrategy(Strategy[CronJob]):
    """The strategy of CronJobs."""

    status_updates_metadata = True

    def set_defaults(self, cron_job: CronJob) -> None:
        """Set the defaults of a CronJob's spec and pod template, but not of its Job spec."""
        spec = cron_job["spec"]
        if not spec.get("concurrencyPolicy"):
            spec["concurrencyPolicy"] = "Allow"
        spec.setdefault("suspend", False)
        spec.setdefault("successfulJobsHistoryLimit", 3)
        spec.setdefault("failedJobsHistoryLimit", 1)
        set_pod_spec_defaults(spec["jobTemplate"]["spec"]["template"]["spec"])

    def validate(self, cron_job: CronJob, errors: FieldErrorList) -> None:
        """Validate a CronJob's spec, including its schedule, time zone and `jobTemplate`."""
        spec = cron_job["spec"]
        _validate_schedule(spec.get("schedule", ""), errors)
        validate_non_negative_fields(spec, ("startingDeadlineSeconds",), "spec", errors)
        _validate_time_zone(spec.get("timeZone"), errors)
        validate_enum(
            spec["concurrencyPolicy"], _CONCURRENCY_POLICIES, "spec.concurrencyPolicy", errors
        )
        job_spec = deep_copy(spec["jobTemplate"]["spec"])
        set_job_spec_defaults(job_spec)
        validate_job_spec(job_spec, "spec.jobTemplate.spec", errors)
        if "selector" in job_spec:
            detail = "`selector` will be auto-generated"
            errors.invalid("spec.jobTemplate.spec.selector", job_spec["selector"], detail)
        if job_spec["manualSelector"]:
            path = "spec.jobTemplate.spec.manualSelector"
            errors.unsupported(path, job_spec["manualSelector"], ("nil", "false"))
        limits = ("successfulJobsHistoryLimit", "failedJobsHistoryLimit")
        validate_non_negative_fields(spec, limits, "spec", errors)

    def validate_create(self, cron_job: CronJob, errors: FieldErrorList) -> None:
        """Validate a new CronJob, and that its name leaves room for its Jobs' name suffix."""
        self.validate(cron_job, errors)
        name = cron_job["metadata"].get("name", "")
        if len(name) > _NAME_MAX:
            errors.invalid("metadata.name", name, f"must be no more than {_NAME_MAX} characters")

    def warnings(self, cron_job: CronJob) -> Iterator[str]:
        """Return the API warnings for a CronJob's `jobTemplate`."""
        return job_spec_warnings(cron_job["spec"]["jobTemplate"]["spec"], "spec.jobTemplate.spec")

    def warnings_on_create(self, cron_job: CronJob) -> Iterator[str]:
        """Return the warnings for a new CronJob, including one if its name is not a DNS label."""
        yield from non_dns_label_name_warnings(cron_job)
        yield from self.warnings(cron_job)


def _validate_schedule(schedule: str, errors: FieldErrorList) -> None:
    path = "spec.schedule"
    if not schedule:
        errors.required(path)
    elif "TZ" in schedule:
        detail = "cannot use TZ or CRON_TZ in schedule, use timeZone field instead"
        errors.invalid(path, schedule, detail)
    else:
        try:
            parse_schedule(schedule)
        except ValueError as error:
            errors.invalid(path, schedule, str(error))


def _validate_time_zone(name: str | None, errors: FieldErrorList) -> None:
    path = "spec.timeZone"
    if name is None:
        return
    if not name:
        errors.invalid(path, name, "timeZone must be nil or non-empty string")
    elif name.lower() == "local":
        url = "https://www.iana.org/time-zones"
        detail = f"timeZone must be an explicit time zone as defined in {url}"
        errors.invalid(path, name, detail)
    else:
        try:
            ZoneInfo(name)
        except KeyError, ValueError, OSError:
            errors.invalid(path, name, f"unknown time zone {name}")
