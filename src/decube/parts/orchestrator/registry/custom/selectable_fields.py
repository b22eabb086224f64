"""Fields of custom objects that lists and watches can select by."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Any, Final

from decube.parts.orchestrator.validation.duplicates import with_repeats

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.field_errors import FieldErrors
    from decube.parts.orchestrator.model.metadata import Object

_MAX: Final = 8
_PATH: Final = re.compile(r"(\.[A-Za-z_][A-Za-z0-9_-]*)+")
_TYPES: Final = ("string", "boolean", "integer")


def check_selectable(version: Object, path: str, causes: FieldErrors) -> None:
    """Check the selectable fields of a version."""
    fields = [one.get("jsonPath", "") for one in version.get("selectableFields") or ()]
    schema = version.get("schema", {}).get("openAPIV3Schema") or {}
    for number, field, is_repeated in with_repeats(fields):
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
