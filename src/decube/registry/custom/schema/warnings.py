"""Warnings about the schema of a CustomResourceDefinition."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.kube.validation.string_formats import FORMAT_CHECKS, normalize_format_name

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.kube.metadata import Object

_STRING_FORMATS: Final = frozenset(FORMAT_CHECKS)
_FORMATS_BY_TYPE: Final = {
    "": _STRING_FORMATS,
    "string": _STRING_FORMATS,
    "integer": frozenset({"int32", "int64"}),
    "number": frozenset({"float", "double"}),
}


def supported_schema_format(schema: Object) -> str:
    """Return the `format` of a schema, or "" if Kubernetes ignores it for the schema's type."""
    name: str = schema.get("format", "")
    known = _FORMATS_BY_TYPE.get(schema.get("type", ""), ())
    return name if normalize_format_name(name) in known else ""


def schema_warnings(schema: Object) -> Iterator[str]:
    """Warn about a CRD schema's unknown `format`s, and `set` lists with non-scalar items."""
    if "format" in schema and not supported_schema_format(schema):
        yield f'unrecognized format "{schema["format"]}"'
    items = schema.get("items")
    item_type = items.get("type") if isinstance(items, dict) else None
    if schema.get("x-kubernetes-list-type") == "set" and item_type in ("object", "array"):
        yield (
            f'x-kubernetes-list-type: set for items of type "{item_type}" is not supported by '
            "server-side apply or CEL validation rules"
        )
    for child in (
        *schema.get("properties", {}).values(),
        items,
        schema.get("additionalProperties"),
    ):
        if isinstance(child, dict):
            yield from schema_warnings(child)
