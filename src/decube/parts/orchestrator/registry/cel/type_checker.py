"""Type-checks policy expressions against the types of objects, for `status.typeChecking`."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Any, Final

from cel_expr_python import cel
from google.protobuf import struct_pb2
from google.protobuf.descriptor_pb2 import FieldDescriptorProto as Field
from google.protobuf.descriptor_pb2 import FileDescriptorProto
from google.protobuf.descriptor_pool import DescriptorPool

from decube.parts.orchestrator.registry.cel.environment import ADMISSION_VARIABLES, new_environment
from decube.parts.orchestrator.registry.cel.protocol import ROOT_STRUCT, CelResult

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.parts.orchestrator.registry.cel.protocol import TypeCheckRequest, TypeOutline

_SCALAR_TYPES: Final = {
    "string": Field.TYPE_STRING,
    "int": Field.TYPE_INT64,
    "float": Field.TYPE_DOUBLE,
    "bool": Field.TYPE_BOOL,
}
_NOISE: Final = re.compile(
    r"^INVALID_ARGUMENT: | not found in struct '[^']*'| \[INVALID_ARGUMENT]$"
)


def type_check(request: TypeCheckRequest) -> Iterator[CelResult]:
    """Type-check CEL expressions, and yield for each its type error or an empty result."""
    types: dict[str, cel.Type] = dict.fromkeys(ADMISSION_VARIABLES, cel.Type.DYN)
    pool = DescriptorPool()
    source = FileDescriptorProto()
    struct_pb2.DESCRIPTOR.CopyToProto(source)
    pool.AddSerializedFile(source.SerializeToString())
    for variable, outline in request.outlines.items():
        pool.AddSerializedFile(_build_protobuf_file(variable, outline).SerializeToString())
    for variable, outline in request.outlines.items():
        names = {"object": ("object", "oldObject")}.get(variable, (variable,))
        cel_type = cel.Type(f"{variable}.{_protobuf_message_names(outline)[ROOT_STRUCT]}")
        types.update(dict.fromkeys(names, cel_type))
    compiler = new_environment(types, descriptor_pool=pool)
    for expression in request.expressions:
        try:
            compiler.compile(expression)
        except RuntimeError as error:
            yield CelResult(error=_NOISE.sub("", str(error)))
        else:
            yield CelResult()


def _protobuf_message_names(outline: TypeOutline) -> dict[str, str]:
    """Map struct names, which can contain any character, to valid protobuf message names."""
    return {name: f"Type{index}" for index, name in enumerate(outline)}


def _build_protobuf_file(package: str, outline: TypeOutline) -> FileDescriptorProto:
    """Return a protobuf file descriptor with one message for each struct in a kind's type."""
    names = _protobuf_message_names(outline)
    proto_file = FileDescriptorProto(
        name=f"{package}.proto",
        package=package,
        syntax="proto3",
        dependency=["google/protobuf/struct.proto"],
    )
    for struct, fields in outline.items():
        message = proto_file.message_type.add(name=names[struct])
        for number, (name, field_type) in enumerate(fields.items(), 1):
            _add_protobuf_field(message, (name, number), field_type, (package, names))
    return proto_file


def _add_protobuf_field(
    message: Any,  # noqa: ANN401 - a DescriptorProto
    name_and_number: tuple[str, int],
    field_type: str,
    scope: tuple[str, dict[str, str]],
) -> None:
    name, number = name_and_number
    package, names = scope
    is_map, is_list = field_type.startswith("map "), field_type.startswith("[]")
    element_type = field_type.removeprefix("map ").removeprefix("[]")
    label = Field.LABEL_REPEATED if is_map or is_list else Field.LABEL_OPTIONAL
    if is_map:
        # protobuf represents a map as a repeated entry message, named after the field.
        entry_name = "".join(part[:1].upper() + part[1:] for part in name.split("_")) + "Entry"
        entry = message.nested_type.add(name=entry_name)
        entry.options.map_entry = True
        _add_protobuf_field(entry, ("key", 1), "string", scope)
        _add_protobuf_field(entry, ("value", 2), element_type, scope)
        type_name = f".{package}.{message.name}.{entry_name}"
        message.field.add(
            name=name, number=number, label=label, type=Field.TYPE_MESSAGE, type_name=type_name
        )
    elif element_type in _SCALAR_TYPES:
        message.field.add(name=name, number=number, label=label, type=_SCALAR_TYPES[element_type])
    else:
        struct = element_type.removeprefix("struct ")
        type_name = (
            ".google.protobuf.Value" if struct == element_type else f".{package}.{names[struct]}"
        )
        message.field.add(
            name=name, number=number, label=label, type=Field.TYPE_MESSAGE, type_name=type_name
        )
