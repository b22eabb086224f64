"""Compiles expressions with the types of objects, to find wrong fields and operations."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Any, Final

from cel_expr_python import cel
from google.protobuf import struct_pb2
from google.protobuf.descriptor_pb2 import FieldDescriptorProto as Field
from google.protobuf.descriptor_pb2 import FileDescriptorProto
from google.protobuf.descriptor_pool import DescriptorPool

from decube.parts.orchestrator.registry.cel.environment import REQUEST, environment
from decube.parts.orchestrator.registry.cel.protocol import ROOT, Result

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.parts.orchestrator.registry.cel.protocol import Outline, TypeCheck

_PLAIN: Final = {
    "string": Field.TYPE_STRING,
    "int": Field.TYPE_INT64,
    "float": Field.TYPE_DOUBLE,
    "bool": Field.TYPE_BOOL,
}
_NOISE: Final = re.compile(
    r"^INVALID_ARGUMENT: | not found in struct '[^']*'| \[INVALID_ARGUMENT]$"
)


def type_faults(check: TypeCheck) -> Iterator[Result]:
    """Return for each expression why it does not suit the types, in the words of Kubernetes."""
    types: dict[str, cel.Type] = dict.fromkeys(REQUEST, cel.Type.DYN)
    pool = DescriptorPool()
    source = FileDescriptorProto()
    struct_pb2.DESCRIPTOR.CopyToProto(source)
    pool.AddSerializedFile(source.SerializeToString())
    for variable, outline in check.outlines.items():
        pool.AddSerializedFile(_file(variable, outline).SerializeToString())
    for variable, outline in check.outlines.items():
        names = {"object": ("object", "oldObject")}.get(variable, (variable,))
        kind = cel.Type(f"{variable}.{_names(outline)[ROOT]}")
        types.update(dict.fromkeys(names, kind))
    found = environment(types, descriptor_pool=pool)
    for expression in check.expressions:
        try:
            found.compile(expression)
        except RuntimeError as error:
            yield Result(error=_NOISE.sub("", str(error)))
        else:
            yield Result()


def _names(outline: Outline) -> dict[str, str]:
    """Return the messages of structs, whose own names can have any characters."""
    return {name: f"Type{number}" for number, name in enumerate(outline)}


def _file(package: str, outline: Outline) -> FileDescriptorProto:
    """Return the messages of an outline."""
    names = _names(outline)
    found = FileDescriptorProto(
        name=f"{package}.proto",
        package=package,
        syntax="proto3",
        dependency=["google/protobuf/struct.proto"],
    )
    for struct, fields in outline.items():
        message = found.message_type.add(name=names[struct])
        for number, (name, kind) in enumerate(fields.items(), 1):
            _add_field(message, (name, number), kind, (package, names))
    return found


def _add_field(
    message: Any,  # noqa: ANN401 - a DescriptorProto
    place: tuple[str, int],
    kind: str,
    known: tuple[str, dict[str, str]],
) -> None:
    name, number = place
    package, names = known
    is_map, is_list = kind.startswith("map "), kind.startswith("[]")
    single = kind.removeprefix("map ").removeprefix("[]")
    label = Field.LABEL_REPEATED if is_map or is_list else Field.LABEL_OPTIONAL
    if is_map:
        # A map is a list of messages with a name that protobuf derives from that of the field.
        title = "".join(part[:1].upper() + part[1:] for part in name.split("_")) + "Entry"
        entry = message.nested_type.add(name=title)
        entry.options.map_entry = True
        _add_field(entry, ("key", 1), "string", known)
        _add_field(entry, ("value", 2), single, known)
        own = f".{package}.{message.name}.{title}"
        message.field.add(
            name=name, number=number, label=label, type=Field.TYPE_MESSAGE, type_name=own
        )
    elif single in _PLAIN:
        message.field.add(name=name, number=number, label=label, type=_PLAIN[single])
    else:
        struct = single.removeprefix("struct ")
        own = ".google.protobuf.Value" if struct == single else f".{package}.{names[struct]}"
        message.field.add(
            name=name, number=number, label=label, type=Field.TYPE_MESSAGE, type_name=own
        )
