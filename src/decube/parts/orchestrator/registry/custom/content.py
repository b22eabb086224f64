"""Checks lists with keys, and objects within custom objects."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any

from decube.kit.document_limits import abridged
from decube.parts.orchestrator.validation import formats

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.parts.orchestrator.model.field_errors import FieldErrors
    from decube.parts.orchestrator.model.metadata import Object
    from decube.parts.orchestrator.registry.custom.schemas import Schema


def check_lists(value: Any, schema: Schema | None, path: str, causes: FieldErrors) -> None:  # noqa: ANN401
    """Check that the items of sets, and the keys of maps, are unique."""
    if isinstance(value, list) and schema is not None:
        relation = schema.source.get("x-kubernetes-list-type")
        if relation in ("set", "map"):
            keys = schema.source.get("x-kubernetes-list-map-keys") if relation == "map" else None
            for number, repeated in _repeated(value, keys):
                causes.duplicate(f"{path}[{number}]", repeated)
    for place, item, inner in _parts(value, schema, path):
        check_lists(item, inner, place, causes)


def _repeated(items: list[Any], keys: list[str] | None) -> Iterator[tuple[int, Any]]:
    """Return the place of the first repetition of each item, or of its keys."""
    seen: dict[str, int] = {}
    for place, item in enumerate(items):
        known = item
        if keys is not None:
            fields = item if isinstance(item, dict) else {}
            known = {name: fields[name] for name in keys if name in fields}
        text = json.dumps(known, sort_keys=True)
        seen[text] = seen.get(text, 0) + 1
        if seen[text] == 2:  # noqa: PLR2004 - the second one
            yield place, known


def check_objects(value: Any, schema: Schema | None, path: str, causes: FieldErrors) -> None:  # noqa: ANN401
    """Check the identity of objects within an object."""
    if schema is not None and schema.is_object and isinstance(value, dict):
        _check_identity(value, path, causes)
    for place, item, inner in _parts(value, schema, path):
        check_objects(item, inner, place, causes)


def _check_identity(item: Object, path: str, causes: FieldErrors) -> None:
    for name in ("apiVersion", "kind"):
        field = f"{path}.{name}"
        if name not in item:
            causes.required(field)
        elif not isinstance(item[name], str):
            causes.invalid(field, item[name], "must be a string")
        elif not item[name]:
            causes.invalid(field, "", "must not be empty")
    for key, text in (item.get("metadata", {}).get("labels") or {}).items():
        fault = formats.qualified_name(key) or formats.label_value(text)
        if fault:
            causes.invalid(f"{path}.metadata.labels", key, fault)


def _parts(value: Any, schema: Schema | None, path: str) -> Iterator[tuple[str, Any, Schema]]:  # noqa: ANN401
    """Return the parts of a value that have a schema, with their places."""
    if schema is None:
        return
    path = abridged(path)
    if isinstance(value, list) and schema.items is not None:
        for number, item in enumerate(value):
            yield f"{path}[{number}]", item, schema.items
    elif isinstance(value, dict):
        for name, item in value.items():
            inner = schema.of_field(name)
            if inner is not None:
                is_entry = name not in schema.fields
                place = f"{path}[{name}]" if is_entry else f"{path}.{name}".removeprefix(".")
                yield place, item, inner
