"""Reads which fields a client applies."""

from __future__ import annotations

from typing import Any

from decube.kit.document_limits import abridged
from decube.parts.orchestrator.registry.patches.managed.sets import MEMBER, SELF, Fields, paths
from decube.parts.orchestrator.registry.patches.managed.shapes import ANY, Shape


class Mentioned:
    """Collects the fields that an object mentions, and in `faults` why it does not have its type.

    Structs are only in the set if they are empty. Entries of maps and items of lists always are.
    """

    def __init__(self) -> None:
        self.faults: list[str] = []

    def read(self, value: Any, shape: Shape, path: str = "") -> Fields:  # noqa: ANN401 - any JSON
        """Return the fields in a value."""
        if shape.is_whole or not value:
            return {}
        path = abridged(path)
        if isinstance(value, dict):
            return self._read_map(value, shape, path)
        return self._read_list(value, shape, path) if isinstance(value, list) else {}

    def _read_map(self, value: dict[str, Any], shape: Shape, path: str) -> Fields:
        found: Fields = {}
        for name, item in value.items():
            field, place = shape.fields.get(name), f"{path}.{name}"
            if field is None and shape.items is None:
                self.faults.append(f"{place}: field not declared in schema")
                break
            child = field or shape.items or ANY
            inner = self.read(item, child, place)
            if inner:
                found[f"f:{name}"] = inner if field else {SELF: MEMBER, **inner}
            elif field is None or not _is_divided(item, child):
                found[f"f:{name}"] = MEMBER
        return found

    def _read_list(self, value: list[Any], shape: Shape, path: str) -> Fields:
        found: Fields = {}
        for item in value if shape.keys is not None else ():
            step = shape.step(item)
            key = next(paths({step: MEMBER}))
            if step in found:
                self.faults.append(f"{path}: duplicate entries for key {key}")
            inner = {} if step in found else self.read(item, shape.items or ANY, f"{path}{key}")
            found[step] = {SELF: MEMBER, **inner} if inner else MEMBER
        return found


def _is_divided(value: Any, shape: Shape) -> bool:  # noqa: ANN401 - any JSON
    """Return whether only the parts of a value are in a set."""
    if shape.is_whole:
        return False
    return (
        bool(value) if isinstance(value, dict) else type(value) is list and shape.keys is not None
    )


def fields_in(value: Any, shape: Shape) -> Fields:  # noqa: ANN401 - any JSON
    """Return the fields that an object mentions."""
    return Mentioned().read(value, shape)


def named(fields: Fields, shape: Shape) -> Fields:
    """Return a set that also has the structs of which it has fields."""
    found: Fields = {}
    for step, node in fields.items():
        if step == SELF:
            found[step] = node
            continue
        start, _, name = step.partition(":")
        field = shape.fields.get(name) if start == "f" else None
        inner = named(node, field or shape.items or ANY)
        found[step] = {SELF: MEMBER, **inner} if inner and field is not None else inner
    return found
