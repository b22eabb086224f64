"""Custom resources are pruned, defaulted and validated as in Kubernetes."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import msgspec
import pytest

from decube.kube.custom_types import CustomResourceVersion, ScaleSubresourcePaths
from decube.kube.field_errors import FieldErrorList
from decube.kube.kinds import ResourceKind
from decube.kube.schema.decoder import UnknownFieldCollector
from decube.registry.custom.compiled_schema import get_compiled_schema
from decube.registry.storage.rows import (
    decode_stored_object,
    encode_for_storage,
    stored_object_to_response_json,
)
from decube.registry.strategies.custom_resources import CustomResourceStrategy

PORT = {
    "type": "object",
    "required": ["name"],
    "properties": {
        "name": {"type": "string", "maxLength": 5},
        "number": {"type": "integer", "default": 80},
    },
}
SPEC = {
    "type": "object",
    "required": ["size"],
    "properties": {
        "size": {"type": "string", "enum": ["small", "large"]},
        "replicas": {"type": "integer", "minimum": 0, "maximum": 10, "default": 1},
        "port": {"x-kubernetes-int-or-string": True},
        "ports": {
            "type": "array",
            "x-kubernetes-list-type": "map",
            "x-kubernetes-list-map-keys": ["name"],
            "items": PORT,
        },
        "free": {"type": "object", "x-kubernetes-preserve-unknown-fields": True},
        "labels": {"type": "object", "additionalProperties": {"type": "string"}},
        "since": {"type": "string", "format": "date-time", "nullable": True},
        "host": {"type": "string", "pattern": "^[a-z]+$"},
        "color": {"type": "string", "nullable": True, "enum": ["red", None]},
        "either": {
            "type": "object",
            "properties": {"a": {"type": "string"}, "b": {"type": "string"}},
            "oneOf": [{"required": ["a"]}, {"required": ["b"]}],
        },
    },
}
SCHEMA = {"type": "object", "required": ["spec"], "properties": {"spec": SPEC}}
WIDGETS = CustomResourceVersion(
    "widgets.example.com",
    msgspec.Raw(msgspec.json.encode(SCHEMA)),
    scale=ScaleSubresourcePaths(".spec.replicas", ".status.replicas"),
)


def read(spec: Any) -> tuple[dict[str, Any], list[str]]:  # noqa: ANN401 - any JSON
    unknown = UnknownFieldCollector()
    return get_compiled_schema(WIDGETS).prune_and_default(
        {"spec": spec}, unknown
    ), unknown.dotted_paths


def validation_errors(spec: Any, old: Any = None) -> list[str]:  # noqa: ANN401 - any JSON
    errors = FieldErrorList()
    item, _ = read(spec)
    if old is None:
        CustomResourceStrategy(WIDGETS).validate_create(item, errors)
    else:
        CustomResourceStrategy(WIDGETS).validate_update(item, {"metadata": {}, "spec": old}, errors)
    return [str(error) for error in errors]


def test_defaults_are_set_and_unknown_fields_left_out() -> None:
    body = {"size": "small", "ports": [{"name": "a", "x": 1}], "y": 1, "free": {"z": [{"q": 1}]}}
    item, unknown = read({**body, "since": None, "port": None})
    assert item["spec"] == {
        "size": "small",
        "replicas": 1,
        "ports": [{"name": "a", "number": 80}],
        "free": {"z": [{"q": 1}]},
        "since": None,
    }
    assert unknown == ["spec.ports[0].x", "spec.y"]


@pytest.mark.parametrize(
    ("spec", "expected"),
    [
        ({}, ["spec.size: Required value"]),
        (
            {"size": "x"},
            ['spec.size: Unsupported value: "x": supported values: "small", "large"'],
        ),
        (
            {"size": "small", "replicas": "a"},
            [
                (
                    'spec.replicas: Invalid value: "string": spec.replicas in body must be of type '
                    'integer: "string"'
                ),
                (
                    ".spec.replicas: Invalid value: 0: .spec.replicas accessor error: a is of the "
                    "type string, expected int64"
                ),
            ],
        ),
        (
            {"size": "small", "replicas": 11},
            [
                (
                    "spec.replicas: Invalid value: 11: spec.replicas in body should be less "
                    "than or equal to 10"
                )
            ],
        ),
        (
            {"size": "small", "port": True},
            [
                (
                    'spec.port: Invalid value: "boolean": spec.port in body must be of type '
                    'integer,string: "boolean"'
                )
            ],
        ),
        (
            {"size": "small", "ports": [{"name": "a"}, {"name": "a"}]},
            ['spec.ports[1]: Duplicate value: {"name":"a"}'],
        ),
        (
            {"size": "small", "ports": [{"name": "abcdefg"}]},
            ["spec.ports[0].name: Too long: may not be more than 5 bytes"],
        ),
        (
            {"size": "small", "labels": {"a": 1}},
            [
                (
                    'spec.labels.a: Invalid value: "integer": spec.labels.a in body must be of '
                    'type string: "integer"'
                )
            ],
        ),
        (
            {"size": "small", "host": "A"},
            ["spec.host: Invalid value: \"A\": spec.host in body should match '^[a-z]+$'"],
        ),
        (
            {"size": "small", "since": "now"},
            [
                (
                    'spec.since: Invalid value: "now": spec.since in body must be of type '
                    'date-time: "now"'
                )
            ],
        ),
        (
            {"size": "small", "either": {}},
            [
                (
                    '<nil>: Invalid value: "": "spec.either" must validate one and only one schema '
                    "(oneOf). Found none valid"
                ),
                "spec.either.a: Required value",
            ],
        ),
        ({"size": "small", "since": None, "host": "a", "either": {"b": "x"}, "port": "http"}, []),
    ],
)
def test_values_are_validated(spec: Any, expected: list[str]) -> None:  # noqa: ANN401 - any JSON
    assert validation_errors(spec) == expected


def test_validation_ratchets() -> None:
    """Otherwise nothing could change an object after its definition became stricter."""
    old = {"size": "small", "ports": [{"name": "abcdefg", "number": 1}]}
    new = {"size": "large", "ports": [{"name": "abcdefg", "number": 1}, {"name": "b"}]}
    assert validation_errors(new, old) == []
    assert validation_errors({**new, "host": "A"}, old) != []


def test_a_pattern_cannot_keep_the_server_busy() -> None:
    text = msgspec.json.encode({"type": "object", "properties": {"a": {"pattern": "(a|a)*$"}}})
    kind, errors = CustomResourceVersion("a.b.c", msgspec.Raw(text)), FieldErrorList()
    CustomResourceStrategy(kind).validate_create({"metadata": {}, "a": "a" * 100_000 + "!"}, errors)
    assert not errors


def test_stored_objects_get_new_defaults() -> None:
    """A default that was added to a definition was missing in objects from before."""
    schema = {"type": "object", "properties": {"size": {"type": "integer", "default": 1}}}
    custom = CustomResourceVersion("widgets.example.com", msgspec.Raw(msgspec.json.encode(schema)))
    plain = ResourceKind("example.com", "v1", "widgets", "Widget", is_namespaced=True, verbs=())
    row = encode_for_storage(plain, {"metadata": {"name": "a"}})
    kind = replace(plain, custom=custom)
    assert decode_stored_object(kind, row, 7)["size"] == 1
    assert msgspec.json.decode(
        stored_object_to_response_json(kind, row, 7)
    ) == decode_stored_object(kind, row, 7)


def test_an_object_that_needed_no_defaults_gets_those_of_a_later_schema() -> None:
    plain = ResourceKind("example.com", "v1", "widgets", "Widget", is_namespaced=True, verbs=())
    row = encode_for_storage(plain, {"metadata": {"name": "a"}, "size": 2})
    for fields, expected in ((["size"], None), (["size", "count"], 1)):
        properties = {name: {"type": "integer", "default": 1} for name in fields}
        schema = msgspec.Raw(msgspec.json.encode({"type": "object", "properties": properties}))
        kind = replace(plain, custom=CustomResourceVersion("widgets.example.com", schema))
        served = msgspec.json.decode(stored_object_to_response_json(kind, row, 7))
        assert (served["size"], served.get("count")) == (2, expected)


def test_null_matches_no_entry_of_an_enum() -> None:
    (error,) = validation_errors({"size": "small", "color": None})
    assert error == 'spec.color: Unsupported value: null: supported values: "red", "null"'
