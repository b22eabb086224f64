"""Handwritten types that decode some fields of an object name only fields that the API has.

A decoder ignores unknown fields, so a misspelled one would silently keep its default. Every class
called `_Partial<Kind>` is compared with that kind, and the types in it with their fields' types.
"""

from __future__ import annotations

import json
import re
from importlib import import_module
from typing import TYPE_CHECKING, TypedDict

import msgspec
from msgspec import inspect
from tests.support.parts import PACKAGES_OF_PARTS
from tests.tidy.test_size import ROOT, tracked

from decube.kube.schema.types import json_fields_of_struct, read_go_struct_definitions_json
from decube.scheduler import structs
from decube.scheduler.event_handlers import DEVICE_KINDS, WATCHED_KINDS

if TYPE_CHECKING:
    from collections.abc import Iterator

API_STRUCTS = set(json.loads(read_go_struct_definitions_json())["types"])
STRUCTS_IN_UNIONS = dict.fromkeys(
    ("schema-or-array", "schema-or-bool"), "apiextensions/v1.JSONSchemaProps"
)
DECODED_TYPES = {
    "IndexedObjectFields": ("Pod", "CustomResourceDefinition"),
    "_PartialCrd": ("CustomResourceDefinition",),
    "_PartialObject": ("Pod",),
    "_PartialObjectMetadata": ("Pod", "PodList"),
    "_PartialObjectMetadataList": ("Pod", "PodList"),
    "_PartialPvPvcOrAttachment": ("PersistentVolume", "PersistentVolumeClaim", "VolumeAttachment"),
    "_PartialTokenBoundObject": ("Pod", "Secret"),
    "_PartialWorkload": ("ReplicaSet",),
}
"""The API types of classes whose names do not tell them. Pod also stands for any kind."""
EXEMPT_FIELDS = {
    "_PartialTokenBoundObject.encrypted",  # only in the stored form of a Secret
    "_ServiceAccountTokenSecretData.token",  # a key of a map
    "ObjectMetadata.continue",  # one struct decodes the metadata of a list and of its items
}


def partial_types() -> Iterator[type]:
    pattern = re.compile(rf"^class (_?Partial\w+|{'|'.join(DECODED_TYPES)})\(", re.MULTILINE)
    for path in tracked(
        *(f"src/decube/{package}/*.py" for package in PACKAGES_OF_PARTS["orchestrator"])
    ):
        module = ".".join(path.relative_to(ROOT / "src").with_suffix("").parts)
        for name in pattern.findall(path.read_text()):
            yield getattr(import_module(module), name)
    for kind in WATCHED_KINDS:
        if kind not in DEVICE_KINDS:  # They are decoded in full.
            yield getattr(structs, kind.kind)


def api_structs_of(decoded: type) -> frozenset[str]:
    names = DECODED_TYPES.get(decoded.__name__, (re.sub("^_?Partial", "", decoded.__name__),))
    suffixes = tuple(f".{name.lower()}" for name in names)
    return frozenset(struct for struct in API_STRUCTS if struct.lower().endswith(suffixes))


def unknown_fields(
    decoded: inspect.Type, api_types: frozenset[str], visited: set[tuple[type, frozenset[str]]]
) -> Iterator[str]:
    """Yield the fields of a struct, and of the structs in it, that all the API types lack."""
    if isinstance(decoded, inspect.UnionType):
        for member in decoded.types:
            yield from unknown_fields(member, api_types, visited)
    elif isinstance(decoded, inspect.CollectionType):
        item_types = frozenset(name.removeprefix("[]") for name in api_types)
        yield from unknown_fields(decoded.item_type, item_types, visited)
    elif isinstance(decoded, inspect.DictType):
        value_types = frozenset(name.removeprefix("map ") for name in api_types)
        yield from unknown_fields(decoded.value_type, value_types, visited)
    elif (
        isinstance(decoded, inspect.StructType | inspect.TypedDictType)
        and (decoded.cls, api_types) not in visited
    ):
        visited.add((decoded.cls, api_types))
        schemas = [json_fields_of_struct(name) for name in api_types & API_STRUCTS]
        for field in decoded.fields:
            name = field.encode_name
            types = frozenset(
                STRUCTS_IN_UNIONS.get(schema[name].type, schema[name].type)
                for schema in schemas
                if name in schema
            )
            if types:
                yield from unknown_fields(field.type, types, visited)
            else:
                yield f"{decoded.cls.__name__}.{name}"


def check(*classes: type) -> set[str]:
    """Return the unknown fields: all fields, for a class whose API type is not known."""
    found, visited = set(), set()
    # Those without an API type come last, because most are nested in one that has it.
    for decoded in sorted(classes, key=lambda decoded: not api_structs_of(decoded)):
        if api_structs_of(decoded) or all(decoded is not seen for seen, _ in visited):
            found.update(
                unknown_fields(inspect.type_info(decoded), api_structs_of(decoded), visited)
            )
    return found


def test_every_field_exists_in_the_schema() -> None:
    assert check(*partial_types()) == EXEMPT_FIELDS, "correct the field, or extend DECODED_TYPES"


def test_a_misspelled_field_is_found() -> None:
    class Container(TypedDict):
        imaje: str

    spec = msgspec.defstruct("Spec", [("nodeNane", str), ("containers", list[Container] | None)])
    pod = msgspec.defstruct("_PartialPod", [("spec", spec)])
    assert check(pod) == {"Spec.nodeNane", "Container.imaje"}


def test_a_class_without_an_api_type_is_found() -> None:
    assert check(msgspec.defstruct("_PartialWidget", [("spec", str)])) == {"_PartialWidget.spec"}
