"""The CEL type of the objects of a kind, against which admission policies are type-checked."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Final

from decube.kube.cel.kubernetes.schema_types import CelSchemaNode, unescape_field_name
from decube.kube.cel.language import types
from decube.kube.schema.types import META, go_struct_name_of_kind, json_fields_of_struct
from decube.registry.custom.compiled_schema import get_compiled_schema

if TYPE_CHECKING:
    from decube.kube.kinds import ResourceKind

_SCALARS: Final = {
    "bool": types.BOOL,
    "bytes": types.BYTES,
    "duration": types.STRING,
    "float64": types.DOUBLE,
    "int32": types.INT,
    "int64": types.INT,
    "micro-time": types.TIMESTAMP,
    "string": types.STRING,
    "time": types.TIMESTAMP,
}


def cel_type_of_kind(kind: ResourceKind) -> types.Type:
    """Return the CEL type of a built-in or custom kind's objects, including all of `metadata`."""
    if kind.custom is None:
        return _cel_type_of_go_type(go_struct_name_of_kind(kind.api_version, kind.kind))
    source = get_compiled_schema(kind.custom).structural_schema.source
    schema = CelSchemaNode(source, kind.kind, is_root=True)
    return types.struct_type(
        kind.kind,
        lambda name: (
            _cel_type_of_go_type(META) if name == "metadata" else schema.find_field_type(name)
        ),
    )


def _cel_type_of_go_type(go_type: str) -> types.Type:
    go_type = go_type.removeprefix("message ")
    if go_type.startswith("[]"):
        return types.list_type_of(_cel_type_of_go_type(go_type.removeprefix("[]")))
    if go_type.startswith("map "):
        return types.map_type_of(types.STRING, _cel_type_of_go_type(go_type.removeprefix("map ")))
    if "/" not in go_type:
        return _SCALARS.get(go_type, types.DYN)
    return types.struct_type(go_type, partial(_cel_type_of_go_struct_field, go_type))


def _cel_type_of_go_struct_field(struct: str, identifier: str) -> types.Type | None:
    field = json_fields_of_struct(struct).get(unescape_field_name(identifier))
    return None if field is None else _cel_type_of_go_type(field.type)
