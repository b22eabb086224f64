"""What the value of an expression makes of an object: a configuration to apply, or a JSON patch."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from decube.parts.orchestrator.model.errors import StatusError
from decube.parts.orchestrator.model.schema.types import type_of
from decube.parts.orchestrator.registry.custom.patch_types import OBJECT, untyped
from decube.parts.orchestrator.registry.patches.managed.applying import Malformed, configured
from decube.parts.orchestrator.registry.patches.managed.merging import merge
from decube.parts.orchestrator.registry.patches.managed.shapes import ANY, Shape, shape_of
from decube.parts.orchestrator.registry.patches.managed.tracking import type_of_kind
from decube.parts.orchestrator.registry.patches.operations import UnequalValue, apply_operations

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.parts.orchestrator.model.kinds import ResourceKind
    from decube.parts.orchestrator.model.metadata import Object


def with_configuration(item: Object, value: Any, kind: ResourceKind) -> Object:  # noqa: ANN401
    """Return an object with the fields of an `Object`. Raises `ValueError` and `TypeError`."""
    names = {name: item[name] for name in ("apiVersion", "kind")}
    config = {**untyped(value, OBJECT), **names}
    is_part = item["kind"] != kind.kind
    own = type_of(item["apiVersion"], item["kind"]) if is_part else ""
    shape = shape_of(own) if is_part else type_of_kind(kind).shape
    try:
        configured(config, shape)
    except Malformed as error:
        text = f"error applying patch: failed to convert patch object to typed object: {error}"
        raise ValueError(text) from error
    if found := list(_atomics(config, shape, "")):
        text = f"may not mutate atomic arrays, maps or structs: {', '.join(found)}"
        raise ValueError(f"error applying patch: invalid ApplyConfiguration: {text}")
    merged: Object = merge(item, config, shape)
    return merged


def with_patch(item: Object, value: Any) -> Object:  # noqa: ANN401 - any JSON
    """Return an object with the operations of a list. Raises `ValueError` and `TypeError`.

    If a `test` fails, the object stays as it is.
    """
    operations = []
    for one in value:
        operation = {name: found for name, found in one.items() if name != "="}
        if "value" in operation:
            operation["value"] = untyped(operation["value"], _root_of(operation["value"]))
        operations.append(operation)
    try:
        patched: Object = apply_operations(item, operations)
    except StatusError as error:
        if isinstance(error.__cause__, UnequalValue):
            return item
        raise ValueError(f"JSON Patch: {error.__cause__ or error.message}") from error
    return patched


def _root_of(value: Any) -> str:  # noqa: ANN401 - any JSON
    """Return the type of a new value, below which its fields have theirs."""
    return str(value.get("=", OBJECT)) if isinstance(value, dict) else OBJECT


def _atomics(value: Any, shape: Shape, path: str) -> Iterator[str]:  # noqa: ANN401 - any JSON
    """Return the places of lists and maps that can only be replaced as a whole."""
    if isinstance(value, dict):
        if shape.is_whole:
            yield path
        for name, one in value.items():
            if (field := shape.fields.get(name)) is not None:
                yield from _atomics(one, field, f"{path}.{name}")
    elif isinstance(value, list):
        if shape.keys is None:
            yield path
        for number, one in enumerate(value):
            yield from _atomics(one, shape.items or ANY, f"{path}[{number}]")
