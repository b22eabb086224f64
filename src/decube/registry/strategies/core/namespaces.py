"""The strategy of Namespaces."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.kube.api import Namespace
from decube.kube.metadata import is_terminating
from decube.kube.namespaces import NAMESPACE_FINALIZER
from decube.kube.validation import formats
from decube.kube.validation.metadata import validate_finalizer_has_domain
from decube.registry.strategies.base import CoreV1BaseStrategy, copy_or_remove_field

if TYPE_CHECKING:
    from decube.kube.field_errors import FieldErrorList

NAME_LABEL: Final = "kubernetes.io/metadata.name"


class NamespaceStrategy(CoreV1BaseStrategy[Namespace]):
    """The strategy of Namespaces. Only the `finalize` subresource changes `spec.finalizers`."""

    validate_name = staticmethod(formats.dns_label_error)

    def set_defaults(self, namespace: Namespace) -> None:
        """Set the label `kubernetes.io/metadata.name`, and default the phase to `Active`."""
        metadata = namespace["metadata"]
        if metadata.get("name"):
            metadata["labels"] = {**metadata.get("labels", {}), NAME_LABEL: metadata["name"]}
        namespace["status"].setdefault("phase", "Active")

    def prepare_for_create(self, namespace: Namespace) -> None:
        """Reset the phase to `Active`, and add the finalizer of the namespace controller."""
        namespace["status"] = {}
        self.set_defaults(namespace)  # A generated name is known only now.
        finalizers = namespace["spec"].setdefault("finalizers", [])
        if NAMESPACE_FINALIZER not in finalizers:
            finalizers.append(NAMESPACE_FINALIZER)

    def prepare_for_update(self, namespace: Namespace, old: Namespace) -> None:
        """Keep a Namespace's stored spec and status on an update: only metadata may change."""
        copy_or_remove_field(namespace, old, "spec")
        copy_or_remove_field(namespace, old, "status")

    def prepare_for_subresource_update(
        self, namespace: Namespace, old: Namespace, subresource: str
    ) -> None:
        """Let the `finalize` subresource change `spec.finalizers`."""
        if subresource == "finalize":
            copy_or_remove_field(namespace, old, "status")
        else:
            self.prepare_for_update(namespace, old)

    def validate(self, namespace: Namespace, errors: FieldErrorList) -> None:
        """Validate the names in `spec.finalizers`."""
        for name in namespace["spec"].get("finalizers", ()):
            if problem := formats.qualified_name_error(name):
                errors.invalid("spec.finalizers", name, problem)
            else:
                validate_finalizer_has_domain(name, "spec.finalizers", errors)

    def validate_status_update(
        self, namespace: Namespace, old: Namespace, errors: FieldErrorList
    ) -> None:
        """Validate that the phase is `Terminating` exactly if there is a `deletionTimestamp`."""
        is_deleted = is_terminating(old)
        expected = "Terminating" if is_deleted else "Active"
        phase = namespace["status"]["phase"]
        if phase != expected:
            state = "not empty" if is_deleted else "empty"
            detail = f"may only be '{expected}' if `deletionTimestamp` is {state}"
            errors.invalid("status.Phase", phase, detail)
