"""Validation that workloads share: the selector, the pod template and immutable fields."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, cast

from decube.kit.errors import Invalid
from decube.kube.validation.metadata import validate_label_selector
from decube.kube.validation.pod_specs import validate_pod_template
from decube.kube.validation.values import validate_non_negative_fields
from decube.kube.validation.warnings.fields import non_dns_label_name_warnings
from decube.kube.validation.warnings.pods import pod_warnings
from decube.model.selector import read_selector
from decube.registry.strategies.base import Strategy, validate_immutable_fields

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from decube.kube.api import PodTemplateSpec
    from decube.kube.field_errors import FieldErrorList
    from decube.kube.metadata import Object

_ALWAYS: Final = ("Always",)
_REPLICA_SUBCOUNTS: Final = (
    "fullyLabeledReplicas",
    "currentReplicas",
    "updatedReplicas",
    "readyReplicas",
    "availableReplicas",
)


class WorkloadStrategy[ObjectT = Any](Strategy[ObjectT]):
    """The base strategy of the `apps` kinds that have `spec.selector` and `spec.template`."""

    status_updates_metadata = True
    immutable_fields: tuple[str, ...] = ("selector",)
    warns_about_name = True

    def validate_against_old_object(
        self, workload: ObjectT, old: ObjectT, errors: FieldErrorList
    ) -> None:
        """Validate that an update leaves the immutable fields of a workload's spec unchanged."""
        spec, old_spec = cast("Object", workload)["spec"], cast("Object", old)["spec"]
        validate_immutable_fields(spec, old_spec, self.immutable_fields, errors, "spec.")

    def warnings(self, workload: ObjectT) -> Iterator[str]:
        """Return the API warnings for a workload's pod template."""
        return pod_warnings(cast("Object", workload)["spec"]["template"], "spec.template")

    def warnings_on_create(self, workload: ObjectT) -> Iterator[str]:
        """Return the warnings for a new workload, including one if its name is not a DNS label."""
        if self.warns_about_name:
            yield from non_dns_label_name_warnings(cast("Object", workload))
        yield from self.warnings(workload)

    def validate_status_update(
        self, workload: ObjectT, old: ObjectT, errors: FieldErrorList
    ) -> None:
        """Validate the counts of replicas in the status."""
        validate_status_replica_counts(cast("Object", workload), cast("Object", old), errors)


def validate_status_replica_counts(
    workload: Mapping[str, Any], old: Mapping[str, Any], errors: FieldErrorList
) -> None:
    """Validate the counts in a workload's status, like `ValidateDeploymentStatusUpdate`."""
    status = workload["status"]
    counts = tuple(name for name, value in status.items() if isinstance(value, int))
    validate_non_negative_fields(status, counts, "status", errors)
    for name in _REPLICA_SUBCOUNTS:
        if name in status and (count := status[name]) > status.get("replicas", 0):
            errors.invalid(f"status.{name}", count, "cannot be greater than status.replicas")
    if (available := status.get("availableReplicas", 0)) > status.get("readyReplicas", 0):
        ready = "status.readyReplicas" if workload["kind"] == "StatefulSet" else "readyReplicas"
        errors.invalid("status.availableReplicas", available, f"cannot be greater than {ready}")
    collisions = status.get("collisionCount")
    old_collisions = old.get("status", {}).get("collisionCount")
    if old_collisions is not None and (collisions is None or collisions < old_collisions):
        errors.invalid("status.collisionCount", collisions or 0, "cannot be decremented")


def validate_selector_and_template(
    spec: Mapping[str, Any], kind: str, errors: FieldErrorList
) -> None:
    """Validate `spec.selector`, that it matches the template's labels, and the template."""
    selector, path, error_count = spec.get("selector"), "spec.selector", len(errors)
    if selector is None:
        errors.required(path)
    else:
        validate_label_selector(selector, path, errors)
        if not selector:
            errors.invalid(path, selector, f"empty selector is invalid for {kind}")
    if len(errors) > error_count and selector:
        errors.invalid(path, selector, "invalid label selector")
    elif validate_selector_matches_template(spec, errors, skip_match=selector == {}):
        validate_pod_template(spec["template"], "spec.template", errors)


def validate_selector_matches_template(
    spec: Mapping[str, Any], errors: FieldErrorList, *, skip_match: bool = False
) -> bool:
    """Validate that the selector matches the template's labels; return whether it parses."""
    labels, selector = spec["template"]["metadata"].get("labels"), spec.get("selector")
    try:
        matches = selector is not None and read_selector(selector).matches(labels or {})
    except Invalid:
        errors.invalid("spec.selector", selector, "invalid label selector")
        return False
    if not matches and not skip_match:
        sorted_labels = None if labels is None else dict(sorted(labels.items()))
        detail = "`selector` does not match template `labels`"
        errors.invalid("spec.template.metadata.labels", sorted_labels, detail)
    return True


def update_strategy_with_go_field_names(strategy: Mapping[str, object]) -> Object:
    """Rename an `updateStrategy`'s keys to Go's field names, to match upstream's error messages."""
    return {"Type": strategy["type"], "RollingUpdate": strategy.get("rollingUpdate")}


def validate_template_always_restarts(
    template: PodTemplateSpec, kind: str, errors: FieldErrorList
) -> None:
    """Validate that a template has `restartPolicy: Always` and no `activeDeadlineSeconds`."""
    pod_spec, path = template["spec"], "spec.template.spec"
    if pod_spec["restartPolicy"] not in _ALWAYS:
        errors.unsupported(f"{path}.restartPolicy", pod_spec["restartPolicy"], _ALWAYS)
    if "activeDeadlineSeconds" in pod_spec:
        detail = f"activeDeadlineSeconds in {kind} is not Supported"
        errors.forbidden(f"{path}.activeDeadlineSeconds", detail)
