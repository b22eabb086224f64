"""The strategy of custom resources, like `customResourceStrategy`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.kube.field_errors import FieldErrorList
from decube.kube.metadata import JsonValue, Object
from decube.kube.validation.metadata import is_finalizer_missing_domain
from decube.registry.custom.compiled_schema import get_compiled_schema
from decube.registry.custom.json_path import evaluate_scale_path
from decube.registry.custom.schema.object_validation import (
    NO_OLD_VALUE,
    SchemaValidator,
    validate_embedded_resources,
    validate_list_item_uniqueness,
)
from decube.registry.strategies.base import Strategy, copy_or_remove_field

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.kube.custom_types import CustomResourceVersion
    from decube.registry.custom.schema.structural import StructuralSchema

_GO_TYPES: Final = {str: "string", float: "float64", bool: "bool", list: "[]interface {}"}
_REPLICAS_MAX: Final = 2**31 - 1


class CustomResourceStrategy(Strategy[Object]):
    """Validates custom resources against the schema and subresources of their CRD."""

    requires_resource_version = True
    allows_plain_finalizers = True

    def __init__(self, custom: CustomResourceVersion) -> None:
        self._custom = custom
        self.status_bumps_generation = not custom.has_status

    def prepare_for_create(self, obj: Object) -> None:
        """Drop a new custom resource's `status` if its CRD has the status subresource."""
        if self._custom.has_status:
            obj.pop("status", None)

    def prepare_for_update(self, obj: Object, old: Object) -> None:
        """Keep a custom resource's stored `status` if its CRD has the status subresource."""
        if self._custom.has_status:
            copy_or_remove_field(obj, old, "status")

    def prepare_for_status_update(self, obj: Object, old: Object) -> None:
        """Undo a status update's changes to every field of a custom resource except `status`."""
        status: JsonValue = obj.get("status")
        super().prepare_for_status_update(obj, old)
        if status is None:
            del obj["status"]
        else:
            obj["status"] = status

    def validate_create(self, obj: Object, errors: FieldErrorList) -> None:
        """Validate a new custom resource against its CRD's schema."""
        schema = get_compiled_schema(self._custom).structural_schema
        SchemaValidator(errors).validate(obj, schema.source)
        self._validate_scale_fields(obj, errors)
        validate_embedded_resources(obj, schema, "", errors)
        validate_list_item_uniqueness(obj, schema, "", errors)

    def validate_update(self, obj: Object, old: Object, errors: FieldErrorList) -> None:
        """Validate a custom resource update against its schema, ignoring unchanged values."""
        schema = get_compiled_schema(self._custom).structural_schema
        SchemaValidator(errors).validate(obj, schema.source, old=old)
        self._validate_scale_fields(obj, errors)
        _validate_embedded_resources_with_ratcheting(obj, old, schema, errors)
        _validate_uniqueness_with_ratcheting(obj, old, schema, "", errors)

    def validate_status_update(self, obj: Object, old: Object, errors: FieldErrorList) -> None:
        """Validate a custom resource's updated `status` against its CRD's schema."""
        schema = get_compiled_schema(self._custom).structural_schema.property_schemas.get("status")
        if schema is not None and "status" in obj:
            old_status = old.get("status", NO_OLD_VALUE)
            SchemaValidator(errors, "status").validate(obj["status"], schema.source, old=old_status)
            _validate_uniqueness_with_ratcheting(
                obj["status"], old_status, schema, "status", errors
            )
        self._validate_scale_fields(obj, errors)

    def warnings_on_create(self, obj: Object) -> Iterator[str]:
        """Warn about finalizer names that are not of the form `example.com/name`."""
        return self.warnings_on_update(obj, {"metadata": {}})

    def warnings_on_update(self, obj: Object, old: Object) -> Iterator[str]:
        """Warn about added finalizer names that are not of the form `example.com/name`."""
        added = {*obj["metadata"].get("finalizers", ())} - {*old["metadata"].get("finalizers", ())}
        for name in filter(is_finalizer_missing_domain, sorted(added)):
            yield (
                f'metadata.finalizers: "{name}": prefer a domain-qualified finalizer name '
                f"{'including a path (/) ' * ('.' in name)}to avoid accidental conflicts with "
                "other finalizer writers"
            )

    def _validate_scale_fields(self, obj: Object, errors: FieldErrorList) -> None:
        scale = self._custom.scale
        if scale is None:
            return
        for path in (scale.spec_replicas_path, scale.status_replicas_path):
            for replicas in evaluate_scale_path(obj, path):
                if type(replicas) is not int:
                    go_type = _GO_TYPES.get(type(replicas), "map[string]interface {}")
                    detail = (
                        f"{path} accessor error: {replicas} is of the type {go_type}, "
                        "expected int64"
                    )
                    errors.invalid(path, 0, detail)
                elif replicas < 0:
                    errors.invalid(path, replicas, "should be a non-negative integer")
                elif replicas > _REPLICAS_MAX:
                    detail = f"should be less than or equal to {_REPLICAS_MAX}"
                    errors.invalid(path, replicas, detail)


def _validate_embedded_resources_with_ratcheting(
    obj: Object, old: Object, schema: StructuralSchema, errors: FieldErrorList
) -> None:
    """Validate embedded resources, tolerating the errors that the stored object has too."""
    new_errors, old_errors = FieldErrorList(), FieldErrorList()
    validate_embedded_resources(obj, schema, "", new_errors)
    if new_errors:
        validate_embedded_resources(old, schema, "", old_errors)
        is_complete = not new_errors.is_truncated
        errors += [error for error in new_errors if not (is_complete and error in old_errors)]


def _validate_uniqueness_with_ratcheting(
    value: JsonValue, old: JsonValue, schema: StructuralSchema, path: str, errors: FieldErrorList
) -> None:
    """Reject duplicates in `set` and `map` lists, unless the old value had some too."""
    new_errors, old_errors = FieldErrorList(), FieldErrorList()
    validate_list_item_uniqueness(value, schema, path, new_errors)
    if new_errors:
        validate_list_item_uniqueness(old, schema, path, old_errors)
        if not old_errors:
            errors += new_errors
