"""The strategy of CustomResourceDefinitions, like `ValidateCustomResourceDefinition`."""

from __future__ import annotations

import base64
import re
from typing import TYPE_CHECKING, Any, Final, cast

from decube.kit.crypto.trust import client_context
from decube.kube.api_approval import APPROVAL_ANNOTATION, crd_api_approval_state
from decube.kube.conditions import is_condition_true, with_condition
from decube.kube.field_errors import IMMUTABLE, FieldErrorList
from decube.kube.metadata import JsonValue, Object, annotations_of
from decube.kube.validation import formats
from decube.kube.validation.values import enumerate_with_duplicate_flag
from decube.registry.custom.json_path import parse_path
from decube.registry.custom.schema.schema_validation import validate_schema
from decube.registry.custom.schema.warnings import schema_warnings
from decube.registry.strategies.admissionregistration.webhooks import (
    validate_client_config,
    validate_review_versions,
)
from decube.registry.strategies.base import Strategy

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from decube.kube.api import (
        CustomResourceColumnDefinition,
        CustomResourceConversion,
        CustomResourceDefinition,
        CustomResourceDefinitionCondition,
        CustomResourceDefinitionSpec,
        CustomResourceDefinitionVersion,
    )

CLEANUP_FINALIZER: Final = "customresourcecleanup.apiextensions.k8s.io"
_COLUMN_TYPES: Final = ("boolean", "date", "integer", "number", "string")
_COLUMN_FORMATS: Final = (
    "byte", "date", "date-time", "double", "float", "int32", "int64", "password"
)  # fmt: skip
_ALLOWED_AT_ROOT: Final = frozenset(
    {
        "description", "type", "format", "title", "maximum", "exclusiveMaximum", "minimum",
        "exclusiveMinimum", "maxLength", "minLength", "pattern", "maxItems", "minItems",
        "uniqueItems", "multipleOf", "required", "items", "properties", "externalDocs", "example",
        "x-kubernetes-preserve-unknown-fields", "x-kubernetes-validations",
    }
)  # fmt: skip
_SELECTABLE_FIELDS_MAX: Final = 8
_SELECTABLE_PATH: Final = re.compile(r"(\.[A-Za-z_][A-Za-z0-9_-]*)+")
_SELECTABLE_TYPES: Final = ("string", "boolean", "integer")


class CustomResourceDefinitionStrategy(Strategy["CustomResourceDefinition"]):
    """The strategy of CRDs: defaults and validates them, and tracks `status.storedVersions`."""

    finalizer = CLEANUP_FINALIZER
    status_updates_metadata = True
    requires_resource_version = True
    allows_plain_finalizers = True

    def set_defaults(self, crd: CustomResourceDefinition) -> None:
        """Default `singular`, `listKind` and `conversion`."""
        spec = crd["spec"]
        names = spec["names"]
        names["singular"] = names.get("singular") or names["kind"].lower()
        if names["kind"]:
            names["listKind"] = names.get("listKind") or f"{names['kind']}List"
        spec.setdefault("conversion", {"strategy": "None"})
        client = (spec["conversion"].get("webhook") or {}).get("clientConfig") or {}
        if client.get("service"):
            client["service"].setdefault("port", 443)

    def prepare_for_create(self, crd: CustomResourceDefinition) -> None:
        """Initialize `status.storedVersions` with the storage version."""
        super().prepare_for_create(crd)
        _add_storage_version_to_status(crd)

    def prepare_for_update(
        self, crd: CustomResourceDefinition, old: CustomResourceDefinition
    ) -> None:
        """Add the storage version to `status.storedVersions`."""
        super().prepare_for_update(crd, old)
        _add_storage_version_to_status(crd)

    def validate(self, crd: CustomResourceDefinition, errors: FieldErrorList) -> None:
        """Validate a CRD's spec, and that its name is `PLURAL.GROUP`."""
        spec = crd["spec"]
        _validate_crd_spec(spec, errors)
        expected_name = f"{spec['names']['plural']}.{spec['group']}"
        if crd["metadata"].get("name") != expected_name:
            detail = 'must be spec.names.plural+"."+spec.group'
            errors.invalid("metadata.name", crd["metadata"].get("name", ""), detail)
        _validate_api_approval_annotation(crd, errors)

    def validate_against_old_object(
        self, crd: CustomResourceDefinition, old: CustomResourceDefinition, errors: FieldErrorList
    ) -> None:
        """Validate that group, scope, kind and plural are unchanged, and stored versions remain.

        The kind may change until the CRD is `Established`, so that a name conflict can be fixed.
        """
        names, old_names = crd["spec"]["names"], old["spec"]["names"]
        is_established = is_condition_true(old["status"].get("conditions"), "Established")
        for field, value, old_value in (
            ("group", crd["spec"]["group"], old["spec"]["group"]),
            ("scope", crd["spec"]["scope"], old["spec"]["scope"]),
            ("names.kind", names["kind"], (old_names if is_established else names)["kind"]),
            ("names.plural", names["plural"], old_names["plural"]),
        ):
            if value != old_value:
                errors.invalid(f"spec.{field}", value, IMMUTABLE)
        if is_established and has_invalid_ca_bundle(crd) and not has_invalid_ca_bundle(old):
            detail = "unable to load root certificates: unable to parse bytes as PEM block"
            errors.invalid("spec.conversion.webhookClientConfig.caBundle", _ca_bundle(crd), detail)
        present = {version["name"] for version in crd["spec"]["versions"] or ()}
        for index, name in enumerate(crd["status"].get("storedVersions") or ()):
            if name not in present:
                detail = (
                    f"missing from spec.versions; {name} was previously a storage version, and "
                    "must remain in spec.versions until a storage migration ensures no data "
                    f"remains persisted in {name} and removes {name} from status.storedVersions"
                )
                errors.invalid(f"status.storedVersions[{index}]", name, detail)

    def prepare_for_termination(self, crd: CustomResourceDefinition, now: str) -> None:
        """Add the condition `Terminating`."""
        condition: CustomResourceDefinitionCondition = {
            "type": "Terminating",
            "status": "True",
            "lastTransitionTime": now,
            "reason": "InstanceDeletionPending",
            "message": "CustomResourceDefinition marked for deletion; CustomResource deletion will "
            "begin soon",
        }
        status = crd["status"] = crd.get("status") or {}  # A damaged CRD must stay deletable.
        status["conditions"] = with_condition(status.get("conditions"), condition)

    def warnings(self, crd: CustomResourceDefinition) -> Iterator[str]:
        """Warn about unknown `format`s and non-scalar `set` lists in a CRD's schemas."""
        for version in crd["spec"]["versions"] or ():
            yield from schema_warnings(dict(version.get("schema", {}).get("openAPIV3Schema", {})))


def has_invalid_ca_bundle(crd: CustomResourceDefinition) -> bool:
    """Return whether the `caBundle` of a CRD's conversion webhook is set, but cannot be loaded."""
    if bundle := _ca_bundle(crd):
        try:
            client_context(base64.b64decode(bundle).decode())
        except ValueError, OSError:
            return True
    return False


def _ca_bundle(crd: CustomResourceDefinition) -> str:
    webhook = crd["spec"].get("conversion", {}).get("webhook") or {}
    return (webhook.get("clientConfig") or {}).get("caBundle") or ""


def _validate_api_approval_annotation(
    crd: CustomResourceDefinition, errors: FieldErrorList
) -> None:
    """Validate the `api-approved.kubernetes.io` annotation of a CRD in a protected group."""
    approval, field = crd_api_approval_state(crd), f"metadata.annotations[{APPROVAL_ANNOTATION}]"
    if approval and approval.state == "Invalid":
        errors.invalid(field, annotations_of(crd)[APPROVAL_ANNOTATION], approval.message)
    elif approval and approval.state == "Missing":
        errors.required(field, approval.message)


def _add_storage_version_to_status(crd: CustomResourceDefinition) -> None:
    status = crd["status"]
    stored = status.get("storedVersions") or []
    new = [version["name"] for version in crd["spec"]["versions"] or () if version["storage"]][:1]
    status["storedVersions"] = [*stored, *(name for name in new if name not in stored)]


def _validate_crd_spec(spec: CustomResourceDefinitionSpec, errors: FieldErrorList) -> None:

    _validate_group_and_scope(spec["group"], spec["scope"], errors)
    _validate_crd_names(spec["names"], errors)
    _validate_crd_versions(spec["versions"] or [], errors)
    if spec.get("preserveUnknownFields"):
        detail = (
            "cannot set to true, set x-kubernetes-preserve-unknown-fields to true in "
            "spec.versions[*].schema instead"
        )
        errors.invalid("spec.preserveUnknownFields", value=True, detail=detail)
    _validate_conversion(spec["conversion"], errors)


def _validate_conversion(conversion: CustomResourceConversion, errors: FieldErrorList) -> None:
    strategy, webhook = conversion["strategy"], conversion.get("webhook")
    field = "spec.conversion"
    if strategy not in ("None", "Webhook"):
        errors.unsupported(f"{field}.strategy", strategy, ["None", "Webhook"])
    if strategy != "Webhook":
        if webhook is not None:
            detail = "should not be set when strategy is not set to Webhook"
            errors.forbidden(f"{field}.webhook", detail)
        return
    client = None if webhook is None else webhook.get("clientConfig")
    if client is None:
        detail = "required when strategy is set to Webhook"
        errors.required(f"{field}.webhookClientConfig", detail)
    else:
        validate_client_config(client, f"{field}.webhookClientConfig", errors)
    versions = (webhook or {}).get("conversionReviewVersions") or []
    validate_review_versions(versions, f"{field}.conversionReviewVersions", errors)


def _validate_group_and_scope(group: str, scope: str, errors: FieldErrorList) -> None:
    if not group:
        errors.required("spec.group")
    elif problem := formats.subdomain(group):
        errors.invalid("spec.group", group, problem)
    elif "." not in group:
        errors.invalid("spec.group", group, "should be a domain with at least one dot")
    if not scope:
        errors.required("spec.scope")
    elif scope not in ("Cluster", "Namespaced"):
        errors.unsupported("spec.scope", scope, ["Cluster", "Namespaced"])


def _validate_crd_versions(
    versions: list[CustomResourceDefinitionVersion], errors: FieldErrorList
) -> None:
    for index, version in enumerate(versions):
        _validate_crd_version(version, f"spec.versions[{index}]", errors)
    if len({version["name"] for version in versions}) < len(versions):
        errors.invalid("spec.versions", versions, "must contain unique version names")
    if sum(version["storage"] for version in versions) != 1:
        detail = "must have exactly one version marked as storage version"
        errors.invalid("spec.versions", versions, detail)


def _validate_crd_names(names: Mapping[str, Any], errors: FieldErrorList) -> None:
    for field in ("plural", "singular", "kind", "listKind"):
        name, path = names.get(field, ""), f"spec.names.{field}"
        problem = formats.dns_1035_label(name.lower() if "ind" in field else name)
        if not name:
            errors.required(path)
        elif problem and field in ("kind", "listKind"):
            detail = f"may have mixed case, but should otherwise match: {problem}"
            errors.invalid(path, name, detail)
        elif problem:
            errors.invalid(path, name, problem)
    for field in ("shortNames", "categories"):
        for index, name in enumerate(names.get(field, ())):
            if problem := formats.dns_1035_label(name):
                errors.invalid(f"spec.names.{field}[{index}]", name, problem)
    if names.get("kind") and names["kind"] == names.get("listKind"):
        detail = "kind and listKind may not be the same"
        errors.invalid("spec.names.listKind", names["listKind"], detail)


def _validate_crd_version(
    version: CustomResourceDefinitionVersion, path: str, errors: FieldErrorList
) -> None:
    if problem := formats.dns_1035_label(version["name"]):
        errors.invalid(f"{path}.name", version["name"], problem)
    if "deprecationWarning" in version and not version.get("deprecated"):
        detail = "can only be set for deprecated versions"
        errors.invalid(f"{path}.deprecationWarning", version["deprecationWarning"], detail)
    elif version.get("deprecationWarning") == "":
        errors.invalid(f"{path}.deprecationWarning", "", "must not be an empty string")
    validate_selectable_fields(version, f"{path}.selectableFields", errors)
    schema = version.get("schema", {}).get("openAPIV3Schema")
    subresources = version.get("subresources", {})
    if schema is None:
        errors.required(f"{path}.schema.openAPIV3Schema")
    else:
        other_keywords = [
            name for name, value in schema.items() if value and name not in _ALLOWED_AT_ROOT
        ]
        if other_keywords and "status" in subresources:
            detail = (
                f"{', '.join(other_keywords)} cannot be at the root of the schema if the status "
                "subresource is enabled"
            )
            errors.forbidden(f"{path}.schema.openAPIV3Schema", detail)
        validate_schema(cast("Object", schema), f"{path}.schema.openAPIV3Schema", errors)
    if "scale" in subresources:
        _validate_scale_subresource(subresources["scale"], f"{path}.subresources.scale", errors)
    for index, column in enumerate(version.get("additionalPrinterColumns", ())):
        _validate_printer_column(column, f"{path}.additionalPrinterColumns[{index}]", errors)


def _validate_scale_subresource(
    scale: Mapping[str, Any], path: str, errors: FieldErrorList
) -> None:
    for field, roots in (
        ("specReplicasPath", (".spec",)),
        ("statusReplicasPath", (".status",)),
        ("labelSelectorPath", (".spec", ".status")),
    ):
        json_path, field_path = scale.get(field, ""), f"{path}.{field}"
        if not json_path:
            if field != "labelSelectorPath":
                errors.required(field_path)
        elif not json_path.startswith("."):
            errors.invalid(field_path, json_path, "must be a simple json path starting with .")
        elif not json_path.startswith(tuple(f"{root}." for root in roots)):
            either = "either " * (len(roots) > 1)
            detail = f"should be a json path under {either}{' or '.join(roots)}"
            errors.invalid(field_path, json_path, detail)


def _validate_printer_column(
    column: CustomResourceColumnDefinition, path: str, errors: FieldErrorList
) -> None:
    if not column["name"]:
        errors.required(f"{path}.name")
    column_type, column_format = column["type"], column.get("format", "")
    if not column_type:
        errors.required(f"{path}.type", f"must be one of {','.join(_COLUMN_TYPES)}")
    elif column_type not in _COLUMN_TYPES:
        errors.invalid(f"{path}.type", column_type, f"must be one of {','.join(_COLUMN_TYPES)}")
    if column_format and column_format not in _COLUMN_FORMATS:
        errors.invalid(
            f"{path}.format", column_format, f"must be one of {','.join(_COLUMN_FORMATS)}"
        )
    json_path = column["jsonPath"]
    if not json_path:
        errors.required(f"{path}.JSONPath")
    elif not json_path.startswith("."):
        errors.invalid(f"{path}.JSONPath", json_path, "must be a simple json path starting with .")
    else:
        try:
            parse_path(json_path)
        except ValueError as error:
            errors.invalid(f"{path}.JSONPath", json_path, f"is not supported: {error}")


def validate_selectable_fields(
    version: CustomResourceDefinitionVersion, path: str, errors: FieldErrorList
) -> None:
    """Validate the `selectableFields` of a CRD version against its schema."""
    fields = [entry.get("jsonPath", "") for entry in version.get("selectableFields") or ()]
    schema = version.get("schema", {}).get("openAPIV3Schema") or {}
    for index, field, is_repeated in enumerate_with_duplicate_flag(fields):
        field_path = f"{path}[{index}].jsonPath"
        if not field:
            errors.required(field_path)
        elif not _SELECTABLE_PATH.fullmatch(field):
            errors.invalid(field_path, field, "is an invalid path: must be names after dots")
        elif field.startswith(".metadata."):
            errors.invalid(field_path, field, "must not point to fields in metadata")
        elif _schema_type_at_field_path(schema, field) not in _SELECTABLE_TYPES:
            detail = (
                "must point to a field of type string, boolean or integer. Enum string fields and "
                "strings with formats are allowed."
            )
            errors.invalid(field_path, field, detail)
        elif is_repeated:
            errors.duplicate(field_path, field)
    if len(set(fields)) > _SELECTABLE_FIELDS_MAX:
        errors.too_many(path, len(set(fields)), _SELECTABLE_FIELDS_MAX)


def _schema_type_at_field_path(schema: JsonValue, field: str) -> str:
    """Return the `type` at a field path, or "" if the schema does not have the field."""
    for name in field.split(".")[1:]:
        schema = (schema.get("properties") or {}).get(name) or {}
    return str(schema.get("type", ""))
