"""Writes of custom resources, also after their schema has changed."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any

import msgspec
import pytest
from tests.support.orchestrator.api_servers import OwnApi
from tests.support.store.backends import embedded

from decube.kube.custom_types import CustomResourceVersion
from decube.kube.errors import StatusError
from decube.kube.kinds import ResourceKind
from decube.registry.apply import server_side_apply
from decube.registry.options import WriteOptions

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from decube.kube.metadata import Object
    from decube.registry.service import Registry

TEXT, INTEGER = {"type": "string"}, {"type": "integer"}
PRESERVE = {"x-kubernetes-preserve-unknown-fields": True}
EMBEDDED = {"x-kubernetes-embedded-resource": True}


@pytest.fixture
async def registry() -> AsyncIterator[Registry]:
    async with embedded() as store:
        api = OwnApi(store)
        await api.start()
        yield api.registry


def struct(**properties: Object) -> Object:
    return {"type": "object", "properties": properties}


def widgets(schema: Object) -> ResourceKind:
    """Return the kind of widgets whose `spec` and `status` have a schema."""
    root = msgspec.Raw(msgspec.json.encode(struct(spec=schema, status=schema)))
    custom = CustomResourceVersion("widgets.a.io", root, has_status=True)
    return ResourceKind(
        "a.io", "v1", "widgets", "Widget", is_namespaced=False, verbs=(), custom=custom
    )


async def apply(registry: Registry, schema: Object, fields: Object, **options: Any) -> Object:  # noqa: ANN401 - of WriteOptions
    kind = widgets(schema)
    config = {"apiVersion": "a.io/v1", "kind": "Widget", "metadata": {"name": "w"}, **fields}
    item, _ = await server_side_apply(registry, kind, ("", "w"), config, WriteOptions(**options))
    return item


@pytest.mark.parametrize(
    ("schema", "spec"),
    [
        ({"type": "array", "items": struct(), **PRESERVE}, [{"a": 1}]),
        (struct(kind={**TEXT, "default": "A"}) | EMBEDDED, {"apiVersion": "v1", "kind": "B"}),
        (struct(a=TEXT) | {"additionalProperties": True}, {"b": 1}),
        ({**TEXT, "nullable": True, "oneOf": [{"minLength": 3}, {"maxLength": 1}]}, None),
    ],
)
async def test_valid_values_are_kept(registry: Registry, schema: Object, spec: object) -> None:
    """They were pruned, overwritten or rejected."""
    assert (await apply(registry, schema, {"spec": spec}))["spec"] == spec


@pytest.mark.parametrize("emptied", [{"selector": {}}, {"selector": None}, {}])
async def test_an_apply_can_empty_a_map(registry: Registry, emptied: Object) -> None:
    """A map that was applied as `{}` was dropped, which can mean the opposite for a selector."""
    items = struct(name=TEXT, selector={"type": "object", "additionalProperties": TEXT})
    keys = {"x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["name"]}
    schema = {"type": "array", "items": items, **keys}
    await apply(registry, schema, {"spec": [{"name": "a", "selector": {"b": "c"}}]})
    (item,) = (await apply(registry, schema, {"spec": [{"name": "a", **emptied}]}))["spec"]
    assert item.get("selector") == emptied.get("selector")


async def test_an_integer_is_stored_without_a_fraction(registry: Registry) -> None:
    """Go clients could not decode a list with such an object."""
    assert json.dumps((await apply(registry, {"type": "integer"}, {"spec": 2.0}))["spec"]) == "2"


async def test_a_number_beyond_64_bits_stays_a_float(registry: Registry) -> None:
    """It was stored as an integer with 301 digits."""
    assert json.dumps((await apply(registry, PRESERVE, {"spec": 1e300}))["spec"]) == "1e+300"


@pytest.mark.parametrize("list_type", ["set", "map"])
async def test_a_whole_float_identifies_the_same_item(registry: Registry, list_type: str) -> None:
    """The same apply failed the second time for a duplicate, and the item was never pruned."""
    schema: Object = {"type": "array", "x-kubernetes-list-type": list_type, "items": INTEGER}
    if list_type == "map":
        schema |= {"x-kubernetes-list-map-keys": ["port"], "items": struct(port=INTEGER)}
    for port in (80.0, 80.0, 443):
        spec = [{"port": port} if list_type == "map" else port]
        assert (await apply(registry, schema, {"spec": spec}))["spec"] == spec


@pytest.mark.parametrize(
    ("schema", "valid", "invalid"),
    [
        ({"type": "boolean", "format": "boolean"}, True, "yes"),
        ({"type": "integer"}, 2**63 - 1, 2**63),
        (struct(a={"type": "boolean"}), {"a": True}, {"a": 1}),
        (struct() | {"additionalProperties": False}, {}, {"a": 1}),
    ],
)
async def test_invalid_values_are_rejected(
    registry: Registry, schema: Object, valid: object, invalid: object
) -> None:
    """They were stored."""
    await apply(registry, schema, {"spec": valid})
    with pytest.raises(StatusError, match="in body"):
        await apply(registry, schema, {"spec": invalid})


async def test_a_change_from_a_number_to_a_boolean_is_stored(registry: Registry) -> None:
    """Python's `0 == False` made it a no-op."""
    for value, generation in ((0, 1), (0.0, 1), (False, 2)):
        item = await apply(registry, PRESERVE, {"spec": {"a": [value]}})
        assert item["metadata"]["generation"] == generation


async def test_a_field_that_the_schema_dropped_does_not_disturb_writes(registry: Registry) -> None:
    """It failed strict validation, and an apply did not prune the fields after it."""
    old, new = struct(gone=TEXT, a=TEXT, b=TEXT), struct(a=TEXT, b=TEXT)
    await apply(registry, old, {"spec": {"gone": "1", "a": "1"}})
    item = await apply(registry, new, {"spec": {"b": "1"}}, validation="Strict")
    assert item["spec"] == {"b": "1"}
    await apply(registry, old, {"spec": {"gone": "1"}}, manager="other")
    await apply(registry, new, {"spec": {"b": "2"}}, validation="Strict")


@pytest.mark.parametrize("metadata", [{}, {"labels": {"a": "b"}}])
async def test_a_field_that_the_schema_dropped_is_no_change(
    registry: Registry, metadata: Object
) -> None:
    """It raised the generation and ended ratcheting, so that not even a finalizer was removable."""
    old = {"type": "array", "items": struct(a=TEXT, gone=TEXT)}
    new = widgets({"type": "array", "items": struct(a={**TEXT, "maxLength": 1})})
    stored = await apply(registry, old, {"spec": [{"a": "long", "gone": "1"}]})
    stored["metadata"] |= metadata
    await registry.update(new, ("", "w"), lambda _: stored, WriteOptions(validation="Strict"))
    item = await registry.get(new, "", "w")
    assert (item["spec"], item["metadata"]["generation"]) == ([{"a": "long"}], 1)


async def test_old_duplicates_do_not_block_status_updates(registry: Registry) -> None:
    items = {"type": "array", "items": TEXT}
    old, new = struct(a=items), struct(a={**items, "x-kubernetes-list-type": "set"}, b=TEXT)
    await apply(registry, old, {})
    await apply(registry, old, {"status": {"a": ["1", "1"]}}, subresource="status")
    await apply(registry, new, {"status": {"b": "1"}}, subresource="status", manager="other")


async def test_an_invalid_embedded_resource_does_not_block_updates(registry: Registry) -> None:
    """Earlier releases stored any `kind` and name."""
    spec = {"apiVersion": "v1", "kind": "%"}
    await apply(registry, struct() | PRESERVE, {"spec": spec})
    await apply(registry, struct() | PRESERVE | EMBEDDED, {"spec": spec | {"a": 1}})
    with pytest.raises(StatusError, match="mixed case"):
        await apply(registry, struct() | PRESERVE | EMBEDDED, {"spec": spec | {"kind": "$"}})


async def test_a_field_that_became_atomic_keeps_its_owner(registry: Registry) -> None:
    """Another manager overwrote it without a conflict."""
    schema = struct(a=TEXT, b=TEXT)
    await apply(registry, schema, {"spec": {"a": "1"}})
    schema["x-kubernetes-map-type"] = "atomic"
    with pytest.raises(StatusError, match="1 conflict"):
        await apply(registry, schema, {"spec": {"b": "1"}}, manager="other")


async def test_unknown_fields_below_a_preserving_object_are_pruned(registry: Registry) -> None:
    """The apply got an internal error."""
    item = await apply(registry, struct(a=struct(b=TEXT)) | PRESERVE, {"spec": {"a": {"c": 1}}})
    assert item["spec"] == {"a": {}}


async def test_an_applied_status_owns_no_metadata(registry: Registry) -> None:
    """It kept the owner of a finalizer from removing it."""
    fields = {"metadata": {"name": "w", "finalizers": ["a.io/b"]}}
    await apply(registry, TEXT, fields)
    await apply(registry, TEXT, {**fields, "status": "a"}, subresource="status")
    assert "finalizers" not in (await apply(registry, TEXT, {}))["metadata"]


async def test_dropping_a_field_from_the_schema_is_no_transition(registry: Registry) -> None:
    """An object with an immutable spec rejected every update."""
    new = struct(a=TEXT) | {"x-kubernetes-validations": [{"rule": "self == oldSelf"}]}
    await apply(registry, struct(gone=TEXT, a=TEXT), {"spec": {"gone": "1", "a": "1"}})
    with pytest.raises(StatusError, match="failed rule"):
        await apply(registry, new, {"spec": {"a": "2"}})
    await apply(registry, new, {"spec": {"a": "1"}})
