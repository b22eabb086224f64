"""The rules of CustomResourceDefinitions."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Any, Final

from decube.parts.orchestrator.model.field_errors import IMMUTABLE
from decube.parts.orchestrator.registry.custom.json_path import parse_path
from decube.parts.orchestrator.registry.custom.schema.schema_validation import check_schema
from decube.parts.orchestrator.registry.strategies.admissionregistration.webhooks import (
    validate_client_config,
    validate_review_versions,
)
from decube.parts.orchestrator.registry.strategies.base import Strategy
from decube.parts.orchestrator.validation import formats
from decube.parts.orchestrator.validation.values import enumerate_duplicates

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.field_errors import FieldErrors
    from decube.parts.orchestrator.model.metadata import Object

CLEANUP_FINALIZER: Final = "customresourcecleanup.apiextensions.k8s.io"
_APPROVAL: Final = "api-approved.kubernetes.io"
_PROTECTED: Final = (".k8s.io", ".kubernetes.io")
_COLUMN_TYPES: Final = ("boolean", "date", "integer", "number", "string")
_COLUMN_FORMATS: Final = (
    "byte", "date", "date-time", "double", "float", "int32", "int64", "password"
)  # fmt: skip
_AT_ROOT: Final = frozenset(
    {
        "description", "type", "format", "title", "maximum", "exclusiveMaximum", "minimum",
        "exclusiveMinimum", "maxLength", "minLength", "pattern", "maxItems", "minItems",
        "uniqueItems", "multipleOf", "required", "items", "properties", "externalDocs", "example",
        "x-kubernetes-preserve-unknown-fields", "x-kubernetes-validations",
    }
)  # fmt: skip
_MAX: Final = 8
_PATH: Final = re.compile(r"(\.[A-Za-z_][A-Za-z0-9_-]*)+")
_TYPES: Final = ("string", "boolean", "integer")


class CustomResourceDefinitionStrategy(Strategy):
    """A definition. Its controller accepts the names, and deletes the objects at the end."""

    finalizer = CLEANUP_FINALIZER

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


def check_spec(spec: Object, causes: FieldErrors) -> None:
    """Check a spec."""
    _check_place(spec["group"], spec["scope"], causes)
    _check_names(spec["names"], causes)
    _check_versions(spec["versions"] or [], causes)
    if spec.get("preserveUnknownFields"):
        text = (
            "cannot set to true, set x-kubernetes-preserve-unknown-fields to true in "
            "spec.versions[*].schema instead"
        )
        causes.invalid("spec.preserveUnknownFields", value=True, detail=text)
    _check_conversion(spec["conversion"], causes)


def _check_conversion(conversion: Object, causes: FieldErrors) -> None:
    strategy, webhook = conversion["strategy"], conversion.get("webhook")
    field = "spec.conversion"
    if strategy not in ("None", "Webhook"):
        causes.unsupported(f"{field}.strategy", strategy, ["None", "Webhook"])
    if strategy != "Webhook":
        if webhook is not None:
            text = "should not be set when strategy is not set to Webhook"
            causes.forbidden(f"{field}.webhook", text)
        return
    client = None if webhook is None else webhook.get("clientConfig")
    if client is None:
        text = "required when strategy is set to Webhook"
        causes.required(f"{field}.webhookClientConfig", text)
    else:
        validate_client_config(client, f"{field}.webhookClientConfig", causes)
    versions = (webhook or {}).get("conversionReviewVersions") or []
    validate_review_versions(versions, f"{field}.conversionReviewVersions", causes)


def _check_place(group: str, scope: str, causes: FieldErrors) -> None:
    if not group:
        causes.required("spec.group")
    elif fault := formats.subdomain(group):
        causes.invalid("spec.group", group, fault)
    elif "." not in group:
        causes.invalid("spec.group", group, "should be a domain with at least one dot")
    if not scope:
        causes.required("spec.scope")
    elif scope not in ("Cluster", "Namespaced"):
        causes.unsupported("spec.scope", scope, ["Cluster", "Namespaced"])


def _check_versions(versions: list[Object], causes: FieldErrors) -> None:
    for place, version in enumerate(versions):
        _check_version(version, f"spec.versions[{place}]", causes)
    if len({one["name"] for one in versions}) < len(versions):
        causes.invalid("spec.versions", versions, "must contain unique version names")
    if sum(one["storage"] for one in versions) != 1:
        text = "must have exactly one version marked as storage version"
        causes.invalid("spec.versions", versions, text)


def _check_names(names: Object, causes: FieldErrors) -> None:
    for field in ("plural", "singular", "kind", "listKind"):
        name, place = names.get(field, ""), f"spec.names.{field}"
        fault = formats.dns_1035_label(name.lower() if "ind" in field else name)
        if not name:
            causes.required(place)
        elif fault and field in ("kind", "listKind"):
            text = f"may have mixed case, but should otherwise match: {fault}"
            causes.invalid(place, name, text)
        elif fault:
            causes.invalid(place, name, fault)
    for field in ("shortNames", "categories"):
        for number, name in enumerate(names.get(field, ())):
            if fault := formats.dns_1035_label(name):
                causes.invalid(f"spec.names.{field}[{number}]", name, fault)
    if names.get("kind") and names["kind"] == names.get("listKind"):
        text = "kind and listKind may not be the same"
        causes.invalid("spec.names.listKind", names["listKind"], text)


def _check_version(version: Object, path: str, causes: FieldErrors) -> None:
    if fault := formats.dns_1035_label(version["name"]):
        causes.invalid(f"{path}.name", version["name"], fault)
    if "deprecationWarning" in version and not version.get("deprecated"):
        text = "can only be set for deprecated versions"
        causes.invalid(f"{path}.deprecationWarning", version["deprecationWarning"], text)
    check_selectable(version, f"{path}.selectableFields", causes)
    schema = version.get("schema", {}).get("openAPIV3Schema")
    parts = version.get("subresources", {})
    if schema is None:
        causes.required(f"{path}.schema.openAPIV3Schema")
    else:
        others = [name for name, value in schema.items() if value and name not in _AT_ROOT]
        if others and "status" in parts:
            text = (
                f"{', '.join(others)} cannot be at the root of the schema if the status "
                "subresource is enabled"
            )
            causes.forbidden(f"{path}.schema.openAPIV3Schema", text)
        check_schema(schema, f"{path}.schema.openAPIV3Schema", causes)
    if "scale" in parts:
        _check_scale(parts["scale"], f"{path}.subresources.scale", causes)
    for place, column in enumerate(version.get("additionalPrinterColumns", ())):
        _check_column(column, f"{path}.additionalPrinterColumns[{place}]", causes)


def _check_scale(scale: Object, path: str, causes: FieldErrors) -> None:
    for field, roots in (
        ("specReplicasPath", (".spec",)),
        ("statusReplicasPath", (".status",)),
        ("labelSelectorPath", (".spec", ".status")),
    ):
        text, place = scale.get(field, ""), f"{path}.{field}"
        if not text:
            if field != "labelSelectorPath":
                causes.required(place)
        elif not text.startswith("."):
            causes.invalid(place, text, "must be a simple json path starting with .")
        elif not text.startswith(tuple(f"{root}." for root in roots)):
            either = "either " * (len(roots) > 1)
            detail = f"should be a json path under {either}{' or '.join(roots)}"
            causes.invalid(place, text, detail)
        elif any(mark in text for mark in "[]\\'\""):
            causes.invalid(place, text, "must be a json path in the dot notation")


def _check_column(column: dict[str, Any], path: str, causes: FieldErrors) -> None:
    if not column["name"]:
        causes.required(f"{path}.name")
    kind, name = column["type"], column.get("format", "")
    if not kind:
        causes.required(f"{path}.type", f"must be one of {','.join(_COLUMN_TYPES)}")
    elif kind not in _COLUMN_TYPES:
        causes.invalid(f"{path}.type", kind, f"must be one of {','.join(_COLUMN_TYPES)}")
    if name and name not in _COLUMN_FORMATS:
        causes.invalid(f"{path}.format", name, f"must be one of {','.join(_COLUMN_FORMATS)}")
    text = column["jsonPath"]
    if not text:
        causes.required(f"{path}.JSONPath")
    elif not text.startswith("."):
        causes.invalid(f"{path}.JSONPath", text, "must be a simple json path starting with .")
    else:
        try:
            parse_path(text)
        except ValueError as error:
            causes.invalid(f"{path}.JSONPath", text, f"is not supported: {error}")


def check_selectable(version: Object, path: str, causes: FieldErrors) -> None:
    """Check the selectable fields of a version."""
    fields = [one.get("jsonPath", "") for one in version.get("selectableFields") or ()]
    schema = version.get("schema", {}).get("openAPIV3Schema") or {}
    for number, field, is_repeated in enumerate_duplicates(fields):
        place = f"{path}[{number}].jsonPath"
        if not field:
            causes.required(place)
        elif not _PATH.fullmatch(field):
            causes.invalid(place, field, "is an invalid path: must be names after dots")
        elif field.startswith(".metadata."):
            causes.invalid(place, field, "must not point to fields in metadata")
        elif _type_at(schema, field) not in _TYPES:
            text = (
                "must point to a field of type string, boolean or integer. Enum string fields and "
                "strings with formats are allowed."
            )
            causes.invalid(place, field, text)
        elif is_repeated:
            causes.duplicate(place, field)
    if len(set(fields)) > _MAX:
        causes.too_many(path, len(set(fields)), _MAX)


def _type_at(schema: Any, field: str) -> str:  # noqa: ANN401 - any JSON
    """Return the type of a field, "" if the schema does not have it."""
    for name in field.split(".")[1:]:
        schema = (schema.get("properties") or {}).get(name) or {}
    found: str = schema.get("type", "")
    return found
