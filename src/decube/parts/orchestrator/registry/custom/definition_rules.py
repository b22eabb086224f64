"""The rules of CustomResourceDefinitions."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.model.field_errors import IMMUTABLE
from decube.parts.orchestrator.registry.custom.definition_checks import check_spec
from decube.parts.orchestrator.registry.strategies.base import Strategy

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.field_errors import FieldErrors
    from decube.parts.orchestrator.model.metadata import Object

FINALIZER: Final = "customresourcecleanup.apiextensions.k8s.io"
_APPROVAL: Final = "api-approved.kubernetes.io"
_PROTECTED: Final = (".k8s.io", ".kubernetes.io")


class DefinitionRules(Strategy):
    """A definition. Its controller accepts the names, and deletes the objects at the end."""

    finalizer = FINALIZER

    def set_defaults(self, item: Object) -> None:
        """Derive the names that are missing."""
        spec = item["spec"]
        names = spec["names"]
        names["singular"] = names.get("singular") or names["kind"].lower()
        if names["kind"]:
            names["listKind"] = names.get("listKind") or f"{names['kind']}List"
        spec.setdefault("conversion", {"strategy": "None"})
        client = (spec["conversion"].get("webhook") or {}).get("clientConfig") or {}
        if client.get("service"):
            client["service"].setdefault("port", 443)

    def prepare_for_create(self, item: Object) -> None:
        """Remember the stored version."""
        super().prepare_for_create(item)
        _add_stored_version(item)

    def prepare_for_update(self, item: Object, before: Object) -> None:
        """Remember each version that was ever stored."""
        super().prepare_for_update(item, before)
        _add_stored_version(item)

    def validate(self, item: Object, causes: FieldErrors) -> None:
        """Check a definition."""
        spec = item["spec"]
        check_spec(spec, causes)
        wanted = f"{spec['names']['plural']}.{spec['group']}"
        if item["metadata"].get("name") != wanted:
            text = 'must be spec.names.plural+"."+spec.group'
            causes.invalid("metadata.name", item["metadata"].get("name", ""), text)

    def validate_create(self, item: Object, causes: FieldErrors) -> None:
        """Check a new definition."""
        self.validate(item, causes)
        if item["spec"]["group"].endswith(_PROTECTED):
            _check_approval(item, causes)

    def validate_transition(self, item: Object, before: Object, causes: FieldErrors) -> None:
        """Keep the names by which objects are stored."""
        names, old = (one["spec"]["names"] for one in (item, before))
        for field, value, known in (
            ("group", item["spec"]["group"], before["spec"]["group"]),
            ("scope", item["spec"]["scope"], before["spec"]["scope"]),
            ("names.kind", names["kind"], old["kind"]),
            ("names.plural", names["plural"], old["plural"]),
        ):
            if value != known:
                causes.invalid(f"spec.{field}", value, IMMUTABLE)
        present = {version["name"] for version in item["spec"]["versions"] or ()}
        for place, name in enumerate(item["status"].get("storedVersions") or ()):
            if name not in present:
                text = (
                    f"missing from spec.versions; {name} was previously a storage version, and "
                    "must remain in spec.versions until a storage migration ensures no data "
                    f"remains persisted in {name} and removes {name} from status.storedVersions"
                )
                causes.invalid(f"status.storedVersions[{place}]", name, text)


def _check_approval(item: Object, causes: FieldErrors) -> None:
    """Check that a kind in a group of Kubernetes itself was reviewed there."""
    found = item["metadata"].get("annotations", {}).get(_APPROVAL, "")
    if found.startswith(("unapproved", "https://", "http://")):
        return
    field, see = f"metadata.annotations[{_APPROVAL}]", "see https://github.com/kubernetes/"
    text = f'protected groups must have approval annotation "{_APPROVAL}"'
    if found:
        text += ' with either a URL or a reason starting with "unapproved"'
        causes.invalid(field, found, f"{text}, {see}enhancements/pull/1111")
    else:
        causes.required(field, f"{text}, {see}enhancements/pull/1111")


def _add_stored_version(item: Object) -> None:
    status = item["status"]
    stored = status.get("storedVersions") or []
    new = [one["name"] for one in item["spec"]["versions"] or () if one["storage"]][:1]
    status["storedVersions"] = [*stored, *(name for name in new if name not in stored)]
