"""Namespaces."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.registry.strategies.base import keep
from decube.parts.orchestrator.registry.strategies.core.base import CoreRules
from decube.parts.orchestrator.validation import formats

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.field_errors import FieldErrors
    from decube.parts.orchestrator.model.metadata import Object

NAME_LABEL: Final = "kubernetes.io/metadata.name"
_FINALIZER: Final = "kubernetes"
_STANDARD_FINALIZERS: Final = (_FINALIZER, "orphan", "foregroundDeletion")


class Namespaces(CoreRules):
    """The rules of namespaces. Their finalizers are in the spec, and have a URL of their own."""

    validate_name = staticmethod(formats.dns_label)

    def set_defaults(self, item: Object) -> None:
        """Label a namespace with its name, so that selectors can find it."""
        metadata = item["metadata"]
        if metadata.get("name"):
            metadata["labels"] = {**metadata.get("labels", {}), NAME_LABEL: metadata["name"]}
        item["status"].setdefault("phase", "Active")

    def prepare_for_create(self, item: Object) -> None:
        """Begin as an active namespace that is deleted after its content."""
        item["status"] = {"phase": "Active"}
        finalizers = item["spec"].setdefault("finalizers", [])
        if _FINALIZER not in finalizers:
            finalizers.append(_FINALIZER)

    def prepare_for_update(self, item: Object, before: Object) -> None:
        """Keep everything but metadata."""
        keep(item, before, "spec")
        keep(item, before, "status")

    def prepare_for_subresource_update(self, item: Object, before: Object, part: str) -> None:
        """Let `finalize` change the finalizers."""
        if part == "finalize":
            keep(item, before, "status")
        else:
            self.prepare_for_update(item, before)

    def validate(self, item: Object, causes: FieldErrors) -> None:
        """Check the finalizers."""
        for name in item["spec"].get("finalizers", ()):
            if fault := formats.qualified_name(name):
                causes.invalid("spec.finalizers", name, fault)
            elif "/" not in name and name not in _STANDARD_FINALIZERS:
                text = "name is neither a standard finalizer name nor is it fully qualified"
                causes.invalid("spec.finalizers", name, text)

    def validate_status_update(self, item: Object, before: Object, causes: FieldErrors) -> None:
        """Check that the phase says whether the namespace is being deleted."""
        is_deleted = bool(before["metadata"].get("deletionTimestamp"))
        wanted = "Terminating" if is_deleted else "Active"
        phase = item["status"]["phase"]
        if phase != wanted:
            state = "not empty" if is_deleted else "empty"
            text = f"may only be '{wanted}' if `deletionTimestamp` is {state}"
            causes.invalid("status.Phase", phase, text)
