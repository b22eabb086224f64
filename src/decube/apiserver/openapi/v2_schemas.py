"""Converts the schemas of custom resources to OpenAPI v2, like `ToStructuralOpenAPIV2`.

v2 has no `oneOf` or `nullable`, and its clients reject unknown fields, so the affected schemas are
loosened.
"""

from __future__ import annotations

from typing import Any, Final

_V3_REF_PREFIX, _V2_REF_PREFIX = "#/components/schemas/", "#/definitions/"
_V3_ONLY_KEYWORDS: Final = ("allOf", "anyOf", "not", "nullable", "oneOf")
_PRESERVE_UNKNOWN: Final = "x-kubernetes-preserve-unknown-fields"
_GROUP_VERSION_KIND: Final = "x-kubernetes-group-version-kind"


def kind_schema_to_v2(schema: dict[str, Any]) -> dict[str, Any]:
    """Convert the top-level schema of a kind to OpenAPI v2."""
    converted: dict[str, Any] = _convert_schema_to_v2(schema)
    return (
        {"type": "object", _GROUP_VERSION_KIND: schema[_GROUP_VERSION_KIND]}
        if schema.get(_PRESERVE_UNKNOWN)
        else converted
    )


def _convert_schema_to_v2(schema: Any) -> Any:  # noqa: ANN401 - a schema or a boolean
    """Convert an OpenAPI v3 schema to v2, dropping the constraints that v2 cannot express."""
    if not isinstance(schema, dict):
        return schema
    if reference := _extract_ref_from_schema(schema):
        description = {name: schema[name] for name in ("description",) if name in schema}
        return {"$ref": reference.replace(_V3_REF_PREFIX, _V2_REF_PREFIX), **description}
    converted = {name: value for name, value in schema.items() if name not in _V3_ONLY_KEYWORDS}
    if schema.get("nullable") or schema.get(_PRESERVE_UNKNOWN):
        for name in ("items", "properties"):
            converted.pop(name, None)
        if schema.get("nullable") or schema.get("type") in ("array", "object"):
            converted.pop("type", None)
    for name in ("additionalProperties", "items"):
        if name in converted:
            converted[name] = _convert_schema_to_v2(converted[name])
    if converted.get("properties"):
        fields = converted["properties"]
        converted["properties"] = {
            name: _convert_schema_to_v2(field_schema) for name, field_schema in fields.items()
        }
        converted["required"] = [
            name
            for name in schema.get("required") or ()
            if not fields.get(name, {}).get("nullable")
        ]
        if not converted["required"]:
            del converted["required"]
    return converted


def _extract_ref_from_schema(schema: dict[str, Any]) -> str:
    """Return a schema's `$ref`, also from the `allOf` wrapper that v3 uses to add a description."""
    parts: list[dict[str, str]] = [schema, *(schema.get("allOf") or ())]
    return "".join(part.get("$ref", "") for part in parts)
