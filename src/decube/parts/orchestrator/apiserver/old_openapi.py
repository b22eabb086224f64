"""The OpenAPI document of version 2, which has only the types of custom kinds.

Clients that know nothing newer check custom objects with it. This version has no alternatives and
no null, and they would refuse what a schema leaves open, so it says less about such values.

In protobuf it has no types. kubectl wants it for files with a `List`, whose fields the server
checks like those of all other objects.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from decube.parts.orchestrator.apiserver.answers import Answer, json_answer
from decube.parts.orchestrator.apiserver.custom_openapi import custom_schemas

if TYPE_CHECKING:
    from decube.parts.orchestrator.registry.cache.catalogue import Catalogue

_NEWER_PLACE, _PLACE = "#/components/schemas/", "#/definitions/"
_ALTERNATIVES: Final = ("allOf", "anyOf", "not", "nullable", "oneOf")
_OPEN: Final = "x-kubernetes-preserve-unknown-fields"
_KIND: Final = "x-kubernetes-group-version-kind"
_PROTOBUF: Final = b"\x0a\x032.0\x12\x13\x0a\x0aKubernetes\x12\x05v1.37"
_PROTOBUF_TYPE: Final = b"application/com.github.proto-openapi.spec.v2.v1.0+protobuf"


def old_answer(accept: str, catalogue: Catalogue) -> Answer:
    """Return the document in the form that a client accepts."""
    if "proto-openapi" in accept:
        return Answer(200, _PROTOBUF, _PROTOBUF_TYPE)
    return json_answer(old_document(catalogue))


def old_document(catalogue: Catalogue) -> dict[str, Any]:
    """Return the document."""
    schemas = custom_schemas(catalogue)
    return {
        "swagger": "2.0",
        "info": {"title": "Kubernetes", "version": "v1.37"},
        "paths": {},
        "definitions": {name: _definition(schema) for name, schema in schemas.items()},
    }


def _definition(schema: dict[str, Any]) -> dict[str, Any]:
    """Return the schema of a whole object."""
    found: dict[str, Any] = _older(schema)
    return {"type": "object", _KIND: schema[_KIND]} if schema.get(_OPEN) else found


def _older(schema: Any) -> Any:  # noqa: ANN401 - a schema, or whether there is one
    """Return a schema as this version has it."""
    if not isinstance(schema, dict):
        return schema
    if reference := _reference(schema):
        texts = {name: schema[name] for name in ("description",) if name in schema}
        return {"$ref": reference.replace(_NEWER_PLACE, _PLACE), **texts}
    found = {name: value for name, value in schema.items() if name not in _ALTERNATIVES}
    if schema.get("nullable") or schema.get(_OPEN):
        for name in ("items", "properties"):
            found.pop(name, None)
        if schema.get("nullable") or schema.get("type") in ("array", "object"):
            found.pop("type", None)
    for name in ("additionalProperties", "items"):
        if name in found:
            found[name] = _older(found[name])
    if "properties" in found:
        fields = found["properties"]
        found["properties"] = {name: _older(one) for name, one in fields.items()}
        found["required"] = [
            name for name in schema.get("required", ()) if not fields.get(name, {}).get("nullable")
        ]
        if not found["required"]:
            del found["required"]
    return found


def _reference(schema: dict[str, Any]) -> str:
    """Return which other schema this one is: newer documents wrap it to add a description."""
    parts: list[dict[str, str]] = [schema, *schema.get("allOf", ())]
    return "".join(part.get("$ref", "") for part in parts)
