"""The OpenAPI v2 document has the types of built-in, custom and aggregated kinds."""

from __future__ import annotations

import re
from typing import Any

import msgspec

from decube.apiserver.openapi import v2
from decube.kube.custom_types import CustomResourceVersion
from decube.kube.kinds import ResourceKind

TEXT = {"type": "string"}


def openapi_v2_json(kinds: list[ResourceKind], aggregated: tuple[bytes, ...] = ()) -> bytes:
    fragments = v2._collect_partial_openapi_specs(v2._JSON, kinds, aggregated)
    return v2._merge_partial_openapi_specs(v2._JSON, fragments)


def definition(schema: dict[str, Any]) -> Any:  # noqa: ANN401 - any JSON
    """Return how the schema of a custom kind is shown, without what all kinds have."""
    custom = CustomResourceVersion("widgets.example.com", msgspec.Raw(msgspec.json.encode(schema)))
    kind = ResourceKind(
        "example.com", "v1", "widgets", "Widget", is_namespaced=True, verbs=(), custom=custom
    )
    found = msgspec.json.decode(openapi_v2_json([kind]))["definitions"]["com.example.v1.Widget"]
    assert found.pop("x-kubernetes-group-version-kind")[0]["kind"] == "Widget"
    fields = found.get("properties", {})
    return {**found, **{name: field for name, field in fields.items() if name in "abc"}}


def test_custom_kinds_have_types() -> None:
    """The document was always empty, so that clients of version 2 did not know custom kinds."""
    found = definition({"type": "object", "description": "a widget", "properties": {"a": TEXT}})
    assert (found["description"], found["a"]) == ("a widget", TEXT)
    expected = "#/definitions/io.k8s.apimachinery.pkg.apis.meta.v1.ObjectMeta"
    assert found["properties"]["metadata"]["$ref"] == expected


def test_values_that_this_version_cannot_describe_have_no_type() -> None:
    opened = {"type": "object", "x-kubernetes-preserve-unknown-fields": True}
    assert definition(opened) == {"type": "object"}
    found = definition(
        {
            "type": "object",
            "required": ["a", "c"],
            "properties": {
                "a": {**TEXT, "nullable": True},
                "b": {**opened, "properties": {"d": TEXT}},
                "c": {**TEXT, "anyOf": [{"maxLength": 3}]},
            },
        }
    )
    assert (found["a"], found["c"], found["required"]) == ({}, TEXT, ["c"])
    assert found["b"] == {"x-kubernetes-preserve-unknown-fields": True}


def test_embedded_objects_have_their_implicit_fields() -> None:
    """Clients rejected `kind` and `metadata` of a template as unknown."""
    template = {"type": "object", "x-kubernetes-embedded-resource": True, "properties": {"d": TEXT}}
    found = definition({"type": "object", "properties": {"a": template}})["a"]
    assert set(found["properties"]) == {"d", "apiVersion", "kind", "metadata"}


def test_aggregated_documents_add_only_what_is_new() -> None:
    pod, path = "io.k8s.api.core.v1.Pod", "/apis/example.com/v1/flunders"
    foreign = {
        "paths": {path: {}, "/version/": {}, "/apis/apps/v1/deployments": {}},
        "definitions": {pod: TEXT, "com.example.v1.Flunder": TEXT},
    }
    encoded = msgspec.json.encode(foreign)
    content = openapi_v2_json([], (b"[]", encoded, encoded))
    document = msgspec.json.decode(content)
    assert (content.count(path.encode()), content.count(b"v1.Flunder")) == (1, 1)
    assert "spec" in document["definitions"][pod]["properties"]
    assert document["paths"]["/apis/apps/v1/deployments"]
    assert set(re.findall(r'"#/definitions/([^"]+)"', content.decode())) <= set(
        document["definitions"]
    )
