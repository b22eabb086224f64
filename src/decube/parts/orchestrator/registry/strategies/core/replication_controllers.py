"""ReplicationControllers and PodTemplates."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.registry.strategies.base import Data
from decube.parts.orchestrator.registry.strategies.core.base import CoreRules
from decube.parts.orchestrator.validation.pod_specs import check_template, default_pod_spec
from decube.parts.orchestrator.validation.values import check_not_negative

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.field_errors import FieldErrors
    from decube.parts.orchestrator.model.metadata import Object


_PARTS: Final = ("fullyLabeledReplicas", "readyReplicas", "availableReplicas")


class PodTemplates(Data):
    """The rules of PodTemplates."""

    has_generation = True

    def set_defaults(self, item: Object) -> None:
        """Set the defaults of the pod."""
        default_pod_spec(item["template"]["spec"])

    def validate(self, item: Object, causes: FieldErrors) -> None:
        """Check the template."""
        check_template(item["template"], "template", causes)


class ReplicationControllers(CoreRules):
    """The rules of ReplicationControllers."""

    has_generation = True

    def set_defaults(self, item: Object) -> None:
        """Select the pods of the template."""
        spec = item["spec"]
        spec["replicas"] = 1 if spec.get("replicas") is None else spec["replicas"]
        if template := spec.get("template"):
            if labels := template.get("metadata", {}).get("labels"):
                spec["selector"] = spec.get("selector") or dict(labels)
                item["metadata"]["labels"] = item["metadata"].get("labels") or dict(labels)
            default_pod_spec(template["spec"])

    def validate(self, item: Object, causes: FieldErrors) -> None:
        """Check a controller."""
        spec, field = item["spec"], "spec.template"
        template, selector = spec.get("template"), spec.get("selector", {})
        check_not_negative(spec, ("minReadySeconds", "replicas"), "spec", causes)
        if not selector:
            causes.required("spec.selector")
        if template is None:
            causes.required(field)
            return
        labels = template.get("metadata", {}).get("labels", {})
        if not selector.items() <= labels.items():
            text = "`selector` does not match template `labels`"
            causes.invalid(f"{field}.metadata.labels", labels or None, text)
        check_template(template, field, causes)
        _check_running(template["spec"], f"{field}.spec", causes)

    def validate_status_update(self, item: Object, before: Object, causes: FieldErrors) -> None:  # noqa: ARG002
        """Check that no part of the pods is greater than their number."""
        status = item["status"]
        check_not_negative(status, ("replicas", *_PARTS), "status", causes)
        for name in _PARTS:
            if status.get(name, 0) > status["replicas"]:
                text = "cannot be greater than status.replicas"
                causes.invalid(f"status.{name}", status.get(name, 0), text)
        available = status.get("availableReplicas", 0)
        if available > status.get("readyReplicas", 0):
            text = "cannot be greater than readyReplicas"
            causes.invalid("status.availableReplicas", available, text)


def _check_running(spec: Object, at: str, causes: FieldErrors) -> None:
    """Check that pods run until they are deleted."""
    if spec["restartPolicy"] != "Always":
        causes.unsupported(f"{at}.restartPolicy", spec["restartPolicy"], ("Always",))
    if "activeDeadlineSeconds" in spec:
        text = "activeDeadlineSeconds in ReplicationController is not Supported"
        causes.forbidden(f"{at}.activeDeadlineSeconds", text)
