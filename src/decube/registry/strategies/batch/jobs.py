"""The strategy of Jobs."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.kube.api import Job
from decube.kube.conditions import is_condition_true
from decube.kube.field_errors import IMMUTABLE, FieldErrorList
from decube.kube.schema.json_values import deep_copy
from decube.kube.validation import formats
from decube.kube.validation.metadata import validate_label_selector
from decube.kube.validation.pod_specs import (
    CONTAINER_LISTS,
    set_pod_spec_defaults,
    validate_pod_template,
)
from decube.kube.validation.values import (
    validate_non_negative_fields,
    validate_required_string_format,
)
from decube.kube.validation.warnings.fields import non_dns_label_name_warnings
from decube.kube.validation.warnings.pods import pod_warnings
from decube.kube.workloads import JOB_UID_LABELS
from decube.model.selector import read_selector
from decube.registry.strategies.base import (
    Strategy,
    copy_or_remove_field,
    validate_immutable_fields,
)
from decube.registry.strategies.batch.job_policies import (
    validate_pod_failure_policy,
    validate_success_policy,
)
from decube.registry.strategies.batch.job_status import validate_job_status_transition
from decube.registry.strategies.pod_templates import validate_selector_matches_template

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.kube.api import JobSpec, PodTemplateSpec

_INT32_MAX: Final = 2**31 - 1
_NAME_LABELS: Final = ("job-name", "batch.kubernetes.io/job-name")
_NON_NEGATIVE_FIELDS: Final = (
    "parallelism",
    "completions",
    "activeDeadlineSeconds",
    "backoffLimit",
    "ttlSecondsAfterFinished",
    "backoffLimitPerIndex",
    "maxFailedIndexes",
)
_COMPLETION_MODES: Final = ("NonIndexed", "Indexed")
_PARALLELISM_MAX: Final = 100_000
_TRACKED_COMPLETIONS_MAX: Final = 100_000
_TRACKED_PARALLELISM_MAX: Final = 10_000
_REPLACEMENT_POLICIES: Final = frozenset({"Failed", "TerminatingOrFailed"})
_RESTART_POLICIES: Final = ("OnFailure", "Never")
_IMMUTABLE_FIELDS: Final = (
    "completionMode",
    "podFailurePolicy",
    "backoffLimitPerIndex",
    "managedBy",
    "successPolicy",
)
# Mutable in the template of a suspended Job, so that a queue controller can choose its nodes.
_SCHEDULING_FIELDS: Final = ("nodeSelector", "tolerations", "schedulingGates")


class JobStrategy(Strategy[Job]):
    """The strategy of Jobs."""

    status_updates_metadata = True
    orphans_by_default = True

    def set_defaults(self, job: Job) -> None:
        """Set the defaults of the spec, like `SetDefaults_Job`."""
        set_job_spec_defaults(job["spec"])
        if "selector" in job["spec"]:
            _default_job_labels_from_template(job)

    def prepare_for_create(self, job: Job) -> None:
        """Generate a Job's selector and pod labels from its uid, unless `manualSelector` is set."""
        super().prepare_for_create(job)
        spec, metadata = job["spec"], job["metadata"]
        job_name = metadata.get("name", "")
        if spec["manualSelector"]:
            return
        labels = spec["template"]["metadata"].setdefault("labels", {})
        for names, value in ((_NAME_LABELS, job_name), (JOB_UID_LABELS, metadata["uid"])):
            for name in names:
                labels.setdefault(name, value)
        selected = spec.setdefault("selector", {}).setdefault("matchLabels", {})
        selected.setdefault(JOB_UID_LABELS[1], metadata["uid"])
        _default_job_labels_from_template(job)

    def validate_create(self, job: Job, errors: FieldErrorList) -> None:
        """Validate a new Job, including its generated selector and labels."""
        spec, metadata = job["spec"], job["metadata"]
        job_name = metadata.get("name", "")
        if not spec["manualSelector"]:
            labels = spec["template"]["metadata"]["labels"]
            for names, value in ((_NAME_LABELS, job_name), (JOB_UID_LABELS, metadata["uid"])):
                for name in names:
                    if labels[name] != value:
                        path = f"spec.template.metadata.labels[{name}]"
                        errors.invalid(path, dict(sorted(labels.items())), f"must be '{value}'")
            generated = dict.fromkeys(_NAME_LABELS, job_name)
            generated |= dict.fromkeys(JOB_UID_LABELS, metadata["uid"])
            if not read_selector(spec["selector"]).matches(generated):
                errors.invalid("spec.selector", spec["selector"], "`selector` not auto-generated")
        self.validate(job, errors)

    def validate(self, job: Job, errors: FieldErrorList) -> None:
        """Validate a Job's spec, and that the pod hostnames of an indexed Job are DNS labels."""
        spec, name = job["spec"], job["metadata"].get("name", "")
        validate_job_spec(spec, "spec", errors)
        if spec.get("selector") is None:
            errors.required("spec.selector")
        else:
            validate_label_selector(spec["selector"], "spec.selector", errors)
        validate_selector_matches_template(spec, errors)
        if spec["completionMode"] == "Indexed" and spec.get("completions"):
            last_hostname = f"{name}-{spec['completions'] - 1}"
            if formats.dns_label_error(last_hostname):
                detail = f"will not able to create pod with invalid DNS label: {last_hostname}"
                errors.invalid("metadata.name", name, detail)

    def validate_against_old_object(self, job: Job, old: Job, errors: FieldErrorList) -> None:
        """Validate that the immutable fields of the spec are unchanged."""
        spec, old_spec = job["spec"], old["spec"]
        if spec.get("completions") != old_spec.get("completions"):
            if spec["completionMode"] != "Indexed":
                errors.invalid("spec.completions", spec.get("completions"), IMMUTABLE)
            elif spec.get("completions") not in (None, spec["parallelism"]):
                detail = "can only be modified in tandem with spec.parallelism"
                errors.invalid("spec.completions", spec["completions"], detail)
        validate_immutable_fields(spec, old_spec, ("selector",), errors, "spec.")
        if spec["template"] != _old_template_with_allowed_changes(job, old):
            errors.invalid("spec.template", spec["template"], IMMUTABLE)
        validate_immutable_fields(spec, old_spec, _IMMUTABLE_FIELDS, errors, "spec.")

    def validate_status_update(self, job: Job, _old: Job, errors: FieldErrorList) -> None:
        """Validate that the counts of pods are not negative."""
        counts = ("active", "succeeded", "failed", "ready", "terminating")
        validate_non_negative_fields(job["status"], counts, "status", errors)

    def validate_status_transition(self, job: Job, old: Job, errors: FieldErrorList) -> None:
        """Validate a Job status transition that an external controller makes."""
        validate_job_status_transition(job, old, errors)

    def warnings(self, job: Job) -> Iterator[str]:
        """Return the API warnings for a Job's spec and pod template."""
        return job_spec_warnings(job["spec"], "spec")

    def warnings_on_create(self, job: Job) -> Iterator[str]:
        """Return the warnings for a new Job, including one if its name is not a DNS label."""
        yield from non_dns_label_name_warnings(job)
        yield from self.warnings(job)


def set_job_spec_defaults(spec: JobSpec) -> None:
    """Set the defaults of the spec of a Job or Job template."""
    if "completions" not in spec and "parallelism" not in spec:
        spec["completions"] = 1
    spec.setdefault("parallelism", 1)
    spec.setdefault("backoffLimit", _INT32_MAX if "backoffLimitPerIndex" in spec else 6)
    spec.setdefault("completionMode", "NonIndexed")
    spec.setdefault("suspend", False)
    policy = spec.get("podFailurePolicy")
    spec.setdefault("podReplacementPolicy", "Failed" if policy else "TerminatingOrFailed")
    spec.setdefault("manualSelector", False)
    for rule in (policy or {}).get("rules") or ():
        for pattern in rule.get("onPodConditions", ()):
            if not pattern.get("status"):
                pattern["status"] = "True"
    set_pod_spec_defaults(spec["template"]["spec"])


def job_spec_warnings(spec: JobSpec, path: str) -> Iterator[str]:
    """Yield the warnings for the spec of a Job or Job template, like `WarningsForJobSpec`."""
    if (
        spec.get("completionMode") == "Indexed"
        and spec.get("completions", 0) > _TRACKED_COMPLETIONS_MAX
        and spec.get("parallelism", 0) > _TRACKED_PARALLELISM_MAX
    ):
        yield (
            f"{path}: In Indexed Jobs with a number of completions higher than 10^5 and a "
            "parallelism higher than 10^4, Kubernetes might not be able to track completedIndexes "
            "when a big number of indexes fail"
        )
    yield from pod_warnings(spec["template"], f"{path}.template")


def validate_job_spec(spec: JobSpec, path: str, errors: FieldErrorList) -> None:
    """Validate the spec of a Job or Job template, except for its selector."""
    validate_non_negative_fields(spec, _NON_NEGATIVE_FIELDS, path, errors)
    if "managedBy" in spec:
        validate_required_string_format(
            spec["managedBy"], formats.domain_prefixed_path_error, f"{path}.managedBy", errors
        )
    if "maxFailedIndexes" in spec and "backoffLimitPerIndex" not in spec:
        errors.required(f"{path}.backoffLimitPerIndex", "when maxFailedIndexes is specified")
    if spec["completionMode"] not in _COMPLETION_MODES:
        errors.unsupported(f"{path}.completionMode", spec["completionMode"], _COMPLETION_MODES)
    elif spec["completionMode"] == "Indexed":
        _validate_indexed_job(spec, path, errors)
    else:
        for name in ("backoffLimitPerIndex", "maxFailedIndexes"):
            if name in spec:
                errors.invalid(f"{path}.{name}", spec[name], "requires indexed completion mode")
    if policy := spec.get("podFailurePolicy"):
        validate_pod_failure_policy(spec, policy, f"{path}.podFailurePolicy", errors)
    if success_policy := spec.get("successPolicy"):
        validate_success_policy(spec, success_policy, f"{path}.successPolicy", errors)
    replacement = spec["podReplacementPolicy"]
    allowed = frozenset({"Failed"}) if "podFailurePolicy" in spec else _REPLACEMENT_POLICIES
    if replacement not in allowed:
        errors.unsupported(f"{path}.podReplacementPolicy", replacement, allowed)
    validate_pod_template(spec["template"], f"{path}.template", errors)
    _validate_restart_policy(spec, f"{path}.template.spec.restartPolicy", errors)


def _validate_indexed_job(spec: JobSpec, path: str, errors: FieldErrorList) -> None:
    completions, max_failed = spec.get("completions"), spec.get("maxFailedIndexes")
    if completions is None:
        errors.required(f"{path}.completions", "when completion mode is Indexed")
    if spec["parallelism"] > _PARALLELISM_MAX:
        detail = f"must be less than or equal to {_PARALLELISM_MAX} when completion mode is Indexed"
        errors.invalid(f"{path}.parallelism", spec["parallelism"], detail)
    if max_failed is not None and completions is not None and max_failed > completions:
        detail = "must be less than or equal to completions"
        errors.invalid(f"{path}.maxFailedIndexes", max_failed, detail)


def _validate_restart_policy(spec: JobSpec, path: str, errors: FieldErrorList) -> None:
    policy = spec["template"]["spec"]["restartPolicy"]
    if policy == "Always":
        errors.required(path, 'valid values: "OnFailure", "Never"')
    elif policy not in _RESTART_POLICIES:
        errors.unsupported(path, policy, _RESTART_POLICIES)
    elif "podFailurePolicy" in spec and policy != "Never":
        detail = 'only "Never" is supported when podFailurePolicy is specified'
        errors.invalid(path, policy, detail)


def _default_job_labels_from_template(job: Job) -> None:
    """Default a Job's labels to those of its pod template."""
    labels = job["spec"]["template"]["metadata"].get("labels")
    if labels and not job["metadata"].get("labels"):
        job["metadata"]["labels"] = dict(labels)


def _old_template_with_allowed_changes(job: Job, old: Job) -> PodTemplateSpec:
    """Return a Job's old pod template with its mutable fields copied from the updated Job.

    Fields are mutable only while the Job is suspended and has no active pods: the template's
    labels, annotations, scheduling fields, node affinity and container resources.
    """
    template, old_template = job["spec"]["template"], old["spec"]["template"]
    status = old.get("status", {})
    was_suspended = is_condition_true(status.get("conditions"), "Suspended")
    is_idle = not status.get("active") and (was_suspended or not status.get("startTime"))
    if not old["spec"].get("suspend") or not is_idle:
        return old_template
    allowed = deep_copy(old_template)
    for name in ("labels", "annotations"):
        copy_or_remove_field(allowed["metadata"], template["metadata"], name)
    for name in _SCHEDULING_FIELDS:
        copy_or_remove_field(allowed["spec"], template["spec"], name)
    old_affinity, affinity = (side["spec"].get("affinity", {}) for side in (old_template, template))
    if {**old_affinity, "nodeAffinity": {}} == {**affinity, "nodeAffinity": {}}:
        copy_or_remove_field(allowed["spec"], template["spec"], "affinity")
    for field in CONTAINER_LISTS:
        containers = template["spec"].get(field) or ()
        pairs = zip(containers, allowed["spec"].get(field, ()), strict=False)
        for container, allowed_container in pairs:
            copy_or_remove_field(allowed_container, container, "resources")
    return allowed
