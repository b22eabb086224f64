"""The strategies of ReplicationControllers and PodTemplates."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.kube.api import PodTemplate, ReplicationController
from decube.kube.validation.pod_specs import set_pod_spec_defaults, validate_pod_template
from decube.kube.validation.values import validate_non_negative_fields
from decube.kube.validation.warnings.fields import non_dns_label_name_warnings
from decube.kube.validation.warnings.pods import pod_warnings
from decube.registry.strategies.base import CoreV1BaseStrategy, StatuslessStrategy
from decube.registry.strategies.pod_templates import (
    validate_status_replica_counts,
    validate_template_always_restarts,
)

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.kube.field_errors import FieldErrorList


class PodTemplateStrategy(StatuslessStrategy[PodTemplate]):
    """The strategy of PodTemplates."""

    has_generation = True

    def set_defaults(self, pod_template: PodTemplate) -> None:
        """Set the defaults of the template's pod spec."""
        set_pod_spec_defaults(pod_template["template"]["spec"])

    def validate(self, pod_template: PodTemplate, errors: FieldErrorList) -> None:
        """Validate the `template` of a PodTemplate."""
        validate_pod_template(pod_template["template"], "template", errors)

    def warnings(self, pod_template: PodTemplate) -> Iterator[str]:
        """Return the API warnings for a PodTemplate's `template`."""
        return pod_warnings(pod_template["template"], "template")


class ReplicationControllerStrategy(CoreV1BaseStrategy[ReplicationController]):
    """The strategy of ReplicationControllers."""

    has_generation = True
    orphans_by_default = True

    def set_defaults(self, controller: ReplicationController) -> None:
        """Default `replicas` to 1, and the selector and labels to the template's labels."""
        spec = controller["spec"]
        spec["replicas"] = 1 if spec.get("replicas") is None else spec["replicas"]
        if template := spec.get("template"):
            if labels := template.get("metadata", {}).get("labels"):
                spec["selector"] = spec.get("selector") or dict(labels)
                controller["metadata"]["labels"] = controller["metadata"].get("labels") or dict(
                    labels
                )
            set_pod_spec_defaults(template["spec"])

    def validate(self, controller: ReplicationController, errors: FieldErrorList) -> None:
        """Validate the replica count, the selector and the template."""
        spec, path = controller["spec"], "spec.template"
        template, selector = spec.get("template"), spec.get("selector", {})
        validate_non_negative_fields(spec, ("minReadySeconds", "replicas"), "spec", errors)
        if not selector:
            errors.required("spec.selector")
        if template is None:
            errors.required(path)
            return
        labels = template.get("metadata", {}).get("labels", {})
        if not selector.items() <= labels.items():
            detail = "`selector` does not match template `labels`"
            errors.invalid(f"{path}.metadata.labels", labels or None, detail)
        validate_pod_template(template, path, errors)
        validate_template_always_restarts(template, "ReplicationController", errors)

    def validate_status_update(
        self, controller: ReplicationController, old: ReplicationController, errors: FieldErrorList
    ) -> None:
        """Validate that the replica counts are consistent with each other."""
        validate_status_replica_counts(controller, old, errors)

    def warnings(self, controller: ReplicationController) -> Iterator[str]:
        """Return the API warnings for a ReplicationController's pod template."""
        return pod_warnings(controller["spec"]["template"], "spec.template")

    def warnings_on_create(self, controller: ReplicationController) -> Iterator[str]:
        """Return the warnings for a new ReplicationController, such as for a non-DNS-label name."""
        yield from non_dns_label_name_warnings(controller)
        yield from self.warnings(controller)
