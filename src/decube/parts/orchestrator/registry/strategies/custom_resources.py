"""The rules of the objects of a custom kind."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from decube.parts.orchestrator.model.field_errors import FieldErrors
from decube.parts.orchestrator.registry.custom.compiled_schema import compiled_schema
from decube.parts.orchestrator.registry.custom.json_path import find_values
from decube.parts.orchestrator.registry.custom.schema.object_validation import (
    NEW,
    Checker,
    check_lists,
    check_objects,
)
from decube.parts.orchestrator.registry.strategies.base import Strategy, copy_field

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.custom_types import CustomType
    from decube.parts.orchestrator.model.metadata import Object

_GO_TYPES: Final = {str: "string", float: "float64", bool: "bool", list: "[]interface {}"}
_REPLICAS_MAX: Final = 2**31 - 1


class CustomResourceStrategy(Strategy):
    """The rules of a custom kind."""

    def __init__(self, custom: CustomType) -> None:
        self._custom = custom
        self.status_bumps_generation = not custom.has_status

    def prepare_for_create(self, item: Object) -> None:
        """Remove the status, if it has an URL of its own."""
        if self._custom.has_status:
            item.pop("status", None)

    def prepare_for_update(self, item: Object, before: Object) -> None:
        """Keep the status, if it has an URL of its own."""
        if self._custom.has_status:
            copy_field(item, before, "status")

    def prepare_for_status_update(self, item: Object, before: Object) -> None:
        """Keep everything but the status."""
        status: Any = item.get("status")
        super().prepare_for_status_update(item, before)
        if status is None:
            del item["status"]
        else:
            item["status"] = status

    def validate_create(self, item: Object, causes: FieldErrors) -> None:
        """Check a new object."""
        schema = compiled_schema(self._custom).root
        Checker(causes).check(item, schema.source)
        self._check_scale(item, causes)
        check_objects(item, schema, "", causes)
        check_lists(item, schema, "", causes)

    def validate_update(self, item: Object, before: Object, causes: FieldErrors) -> None:
        """Check a changed object. What was wrong before can stay."""
        schema, faults = compiled_schema(self._custom).root, FieldErrors()
        Checker(causes).check(item, schema.source, old=before)
        self._check_scale(item, causes)
        check_objects(item, schema, "", causes)
        check_lists(before, schema, "", faults)
        if not faults:
            check_lists(item, schema, "", causes)

    def validate_status_update(self, item: Object, before: Object, causes: FieldErrors) -> None:
        """Check a changed status."""
        schema = compiled_schema(self._custom).root.fields.get("status")
        if schema is not None and "status" in item:
            old = before.get("status", NEW)
            Checker(causes, "status").check(item["status"], schema.source, old=old)
            check_lists(item["status"], schema, "status", causes)
        self._check_scale(item, causes)

    def _check_scale(self, item: Object, causes: FieldErrors) -> None:
        scale = self._custom.scale
        if scale is None:
            return
        for path in (scale.spec_replicas_path, scale.status_replicas_path):
            for number in find_values(item, path):
                if type(number) is not int:
                    kind = _GO_TYPES.get(type(number), "map[string]interface {}")
                    text = f"{path} accessor error: {number} is of the type {kind}, expected int64"
                    causes.invalid(path, 0, text)
                elif number < 0:
                    causes.invalid(path, number, "should be a non-negative integer")
                elif number > _REPLICAS_MAX:
                    text = f"should be less than or equal to {_REPLICAS_MAX}"
                    causes.invalid(path, number, text)
