"""Checks the spec of CustomResourceDefinitions."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from decube.parts.orchestrator.registry.custom.json_paths import parse_path
from decube.parts.orchestrator.registry.custom.selectable_fields import check_selectable
from decube.parts.orchestrator.registry.custom.structure import check_schema
from decube.parts.orchestrator.registry.strategies.admission.webhooks import (
    check_client,
    check_review_versions,
)
from decube.parts.orchestrator.validation import formats

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.field_errors import FieldErrors
    from decube.parts.orchestrator.model.metadata import Object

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
        check_client(client, f"{field}.webhookClientConfig", causes)
    versions = (webhook or {}).get("conversionReviewVersions") or []
    check_review_versions(versions, f"{field}.conversionReviewVersions", causes)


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
        fault = formats.service_label(name.lower() if "ind" in field else name)
        if not name:
            causes.required(place)
        elif fault and field in ("kind", "listKind"):
            text = f"may have mixed case, but should otherwise match: {fault}"
            causes.invalid(place, name, text)
        elif fault:
            causes.invalid(place, name, fault)
    for field in ("shortNames", "categories"):
        for number, name in enumerate(names.get(field, ())):
            if fault := formats.service_label(name):
                causes.invalid(f"spec.names.{field}[{number}]", name, fault)
    if names.get("kind") and names["kind"] == names.get("listKind"):
        text = "kind and listKind may not be the same"
        causes.invalid("spec.names.listKind", names["listKind"], text)


def _check_version(version: Object, path: str, causes: FieldErrors) -> None:
    if fault := formats.service_label(version["name"]):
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
