"""The group `node.k8s.io`: RuntimeClasses."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.kube.api import RuntimeClass
from decube.kube.field_errors import IMMUTABLE, FieldErrorList
from decube.kube.validation import formats
from decube.kube.validation.metadata import validate_labels
from decube.kube.validation.resources import validate_resource_requirements
from decube.kube.validation.scheduling import validate_tolerations
from decube.kube.validation.values import validate_required_string_format
from decube.kube.validation.warnings.fields import DEPRECATED_NODE_LABELS
from decube.registry.strategies.base import StatuslessStrategy

if TYPE_CHECKING:
    from collections.abc import Iterator


class RuntimeClassStrategy(StatuslessStrategy[RuntimeClass]):
    """The strategy of RuntimeClasses."""

    requires_resource_version = True
    allows_plain_finalizers = True

    def validate(self, runtime_class: RuntimeClass, errors: FieldErrorList) -> None:
        """Validate a RuntimeClass's `handler`, `overhead` and `scheduling`."""
        handler, scheduling = runtime_class["handler"], runtime_class.get("scheduling", {})
        validate_required_string_format(handler, formats.dns_label_error, "handler", errors)
        overhead = runtime_class.get("overhead", {}).get("podFixed", {})
        validate_resource_requirements({"limits": overhead}, "overhead", errors)
        validate_labels(scheduling.get("nodeSelector"), "scheduling.nodeSelector", errors)
        validate_tolerations(scheduling.get("tolerations", []), "scheduling.tolerations", errors)

    def warnings(self, runtime_class: RuntimeClass) -> Iterator[str]:
        """Warn about deprecated node labels in `scheduling.nodeSelector`."""
        for key in runtime_class.get("scheduling", {}).get("nodeSelector", ()):
            if key in DEPRECATED_NODE_LABELS:
                yield f"scheduling.nodeSelector: {DEPRECATED_NODE_LABELS[key]}"

    def validate_against_old_object(
        self, runtime_class: RuntimeClass, old: RuntimeClass, errors: FieldErrorList
    ) -> None:
        """Validate that a RuntimeClass's `handler` is unchanged."""
        if runtime_class["handler"] != old["handler"]:
            errors.invalid("handler", runtime_class["handler"], IMMUTABLE)
