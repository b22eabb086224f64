"""JSON schemas that the OpenAPI declarations of several parts use."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.model import labels, names

if TYPE_CHECKING:
    from decube.serving.rest.parameters import Schema

PRINTABLE: Final = r"[^\u0000-\u001f\u007f-\u009f]"
"""A pattern that approximately matches one printable character."""


def label_map(values: Schema) -> Schema:
    """Return the schema of a map whose keys have the syntax of label keys."""
    # A pattern cannot limit the prefix alone, so the schema excludes the longest valid keys.
    keys = {"pattern": f"^{labels.KEY_PATTERN}$", "maxLength": names.SUBDOMAIN_LENGTH_MAX}
    return {"additionalProperties": values, "propertyNames": keys}


STRING: Final[Schema] = {"type": "string"}
NON_EMPTY_STRING: Final[Schema] = {"type": "string", "minLength": 1}
BINARY: Final[Schema] = {"type": "string", "format": "binary"}
ANNOTATIONS: Final = label_map(STRING)
