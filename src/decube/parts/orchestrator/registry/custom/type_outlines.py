"""Outlines of types, by which the process for rules finds expressions with wrong fields.

An outline has the fields of all structs that an object can contain, each with its type. This is
`string`, `int`, `float`, `bool`, `any`, or the name of a struct after `struct `. A list has `[]`
before it, and a map with names `map `.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.model.schema.types import META, fields_of, type_of
from decube.parts.orchestrator.registry.cel.protocol import ROOT
from decube.parts.orchestrator.registry.custom.compiled_schema import compiled_schema

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.kinds import ResourceKind
    from decube.parts.orchestrator.registry.cel.protocol import Outline
    from decube.parts.orchestrator.registry.custom.schema.structural import Schema

_ANY: Final = "any"
_FIELD: Final = re.compile(r"[A-Za-z_]\w*", re.ASCII)
_PLAIN: Final = {
    "string": "string", "int32": "int", "int64": "int", "integer": "int", "float64": "float",
    "number": "float", "bool": "bool", "boolean": "bool",
}  # fmt: skip


def outline_of(kind: ResourceKind) -> Outline:
    """Return the outline of a kind, whose objects are the struct `ROOT`."""
    found: Outline = {}
    if kind.custom is None:
        _add_built_in(type_of(kind.api_version, kind.kind), ROOT, found)
        return found
    _add_built_in(META, META, found)
    _add_custom(compiled_schema(kind.custom).root, ROOT, found)
    identity = {"apiVersion": "string", "kind": "string", "metadata": f"struct {META}"}
    found[ROOT] = {**found[ROOT], **identity}
    return found


def _add_built_in(struct: str, name: str, found: Outline) -> None:
    """Add a struct of the schema, and those in it."""
    fields = {name: field.type for name, field in fields_of(struct).items()}
    found[name] = {
        field: _built_in(one) for field, one in fields.items() if _FIELD.fullmatch(field)
    }
    for one in fields.values():
        inner = one.removeprefix("[]").removeprefix("map ")
        if "/" in inner and " " not in inner and inner not in found:
            _add_built_in(inner, inner, found)


def _built_in(kind: str) -> str:
    for start in ("[]", "map "):
        if kind.startswith(start):
            return start + _single(kind.removeprefix(start))
    return _single(kind)


def _single(kind: str) -> str:
    is_struct = "/" in kind and " " not in kind and not kind.startswith("[]")
    return f"struct {kind}" if is_struct else _PLAIN.get(kind, _ANY)


def _add_custom(schema: Schema, name: str, found: Outline) -> str:
    """Add a schema with named fields, and return its type."""
    fields = schema.fields
    if name != ROOT and (schema.keeps_unknown or not all(map(_FIELD.fullmatch, fields))):
        return _ANY
    found[name] = {
        field: _custom(one, f"{name}.{field}", found)
        for field, one in fields.items()
        if _FIELD.fullmatch(field)
    }
    return f"struct {name}"


def _custom(schema: Schema, name: str, found: Outline) -> str:
    if schema.fields:
        return _add_custom(schema, name, found)
    for start, inner in (("[]", schema.items), ("map ", schema.entries)):
        if inner is not None:
            one = _custom(inner, name, found)
            return start + (_ANY if one.startswith(("[]", "map ")) else one)
    return _ANY if schema.source.get("format") else _PLAIN.get(schema.source.get("type", ""), _ANY)
