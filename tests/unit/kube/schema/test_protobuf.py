"""Requests and responses of client-go. `tests/conformance` compares with kube-apiserver."""

from __future__ import annotations

import json
from typing import Any

import pytest

from decube.kube.schema.protobuf import object_to_protobuf, protobuf_to_json


def decode(content: bytes) -> dict[str, Any]:
    return json.loads(protobuf_to_json(content))


def round_trip(item: dict[str, Any]) -> dict[str, Any]:
    return decode(object_to_protobuf(json.dumps(item, indent=1).encode()))


def field(number: int, content: bytes | str) -> bytes:
    """Return a field with bytes."""
    content = content.encode() if isinstance(content, str) else content
    return bytes([number << 3 | 2, len(content)]) + content


def envelope(api_version: str, kind: str, content: bytes) -> bytes:
    return b"k8s\0" + field(1, field(1, api_version) + field(2, kind)) + field(2, content)


def test_a_config_map_is_decoded() -> None:
    entry = field(1, "x") + field(2, "1")
    body = envelope("v1", "ConfigMap", field(1, field(1, "a")) + field(2, entry))
    expected = {
        "apiVersion": "v1",
        "kind": "ConfigMap",
        "metadata": {"name": "a"},
        "data": {"x": "1"},
    }
    assert decode(body) == expected


def test_options_of_a_deletion_have_the_version_of_any_kind() -> None:
    """Only those of core kinds were known, so client-go could delete nothing else."""
    found = decode(envelope("coordination.k8s.io/v1", "DeleteOptions", field(4, "Background")))
    assert found["propagationPolicy"] == "Background"


def test_a_negative_number_is_decoded() -> None:
    minus_one = bytes([1 << 3]) + b"\xff" * 9 + b"\x01"
    found = decode(envelope("apps/v1", "Deployment", field(2, minus_one)))
    assert found["spec"]["replicas"] == -1


@pytest.mark.parametrize(
    "content",
    [b"\x0a", b"\x0a\x05a", b"\x0b", b"\x80" * 11, b"\x08\x01", field(1, field(1, b"\xff"))],
)
def test_other_bytes_are_rejected(content: bytes) -> None:
    with pytest.raises(ValueError, match=r"incomplete|type|64 bits|UTF-8"):
        decode(envelope("v1", "ConfigMap", content))


@pytest.mark.parametrize("embedded", ['1,"revision":7', '{},"x":{}', '"', "[", " "])
def test_embedded_json_cannot_add_fields(embedded: str) -> None:
    with pytest.raises(ValueError, match="not JSON"):
        decode(envelope("apps/v1", "ControllerRevision", field(2, field(1, embedded))))


def test_a_deeply_nested_schema_is_rejected() -> None:
    schema: dict[str, Any] = {}
    for _ in range(130):
        schema = {"not": schema}
    with pytest.raises(ValueError, match="nested too deeply"):
        round_trip(definition(schema))


def definition(schema: dict[str, Any]) -> dict[str, Any]:
    spec = {"versions": [{"schema": {"openAPIV3Schema": schema}}]}
    return {
        "spec": spec,
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
    }


def test_all_forms_of_a_schema_survive_a_round_trip() -> None:
    text = 'a "quoted"\n\\ \U0001f600' * 2000
    schema = {
        "description": text,
        "default": {text: [1, None]},
        "enum": [None, "a", 1.5],
        "maximum": -0.25,
        "maxLength": 0,
        "items": [{"additionalProperties": False}, {"items": {"additionalProperties": {}}}],
        "dependencies": {"a": ["b"], "c": {"type": "string"}},
    }
    assert round_trip(definition(schema)) == definition(schema)


def test_the_epoch_is_a_time_and_not_its_absence() -> None:
    spec = {
        "acquireTime": "1970-01-01T00:00:00.000000Z",
        "renewTime": "1969-07-20T20:17:40.500000Z",
    }
    lease = {"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "spec": spec}
    assert round_trip(lease) == lease


def test_the_free_form_status_of_a_record_keeps_what_fits_a_pod() -> None:
    status = {"phase": "Running", "message": 7, "conditions": {"a": []}, "own": [{}]}
    found = round_trip({"apiVersion": "v1", "kind": "Pod", "status": status})
    assert found["status"] == {"phase": "Running"}


def test_an_unknown_kind_has_no_protobuf() -> None:
    assert object_to_protobuf(b'{"kind":"Widget","apiVersion":"example.com/v1"}') is None
    assert object_to_protobuf(b"{}") is None
