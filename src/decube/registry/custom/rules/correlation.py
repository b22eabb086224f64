"""Pairs the values of an updated custom resource with their old values, like `CorrelatedObject`.

Object fields are paired by name, and items of `x-kubernetes-list-type: map` lists by their keys.
Items of other lists cannot be paired.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.kube.cel.language.meter import charge_cpu_budget
from decube.kube.cel.language.values import equals

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.kube.metadata import JsonValue
    from decube.registry.custom.schema.structural import StructuralSchema


class CorrelatedValue:
    """The new and old value of a custom resource's field, with its schema, for ratcheting."""

    __slots__ = ("_is_unchanged", "new", "old", "schema")

    def __init__(self, new: JsonValue, old: JsonValue, schema: StructuralSchema) -> None:
        self.new, self.old, self.schema = new, old, schema
        self._is_unchanged: bool | None = None

    def is_unchanged(self) -> bool:
        """Return whether the new value equals the old one and has no unknown fields."""
        if self._is_unchanged is None:
            self._is_unchanged = self._deep_equal_to_old_value()
        return self._is_unchanged

    def _deep_equal_to_old_value(self) -> bool:
        new, old = self.new, self.old
        if type(new) is not type(old):
            return False
        if isinstance(new, dict):
            charge_cpu_budget(10 * len(new))
            return new.keys() == old.keys() and all(
                (child := self.schema.field_schema(name))
                and CorrelatedValue(value, old[name], child).is_unchanged()
                for name, value in new.items()
            )
        items = self.schema.items
        if not isinstance(new, list) or items is None or not _list_map_key_names(self.schema):
            return equals(new, old)
        return len(new) == len(old) and all(
            CorrelatedValue(item, old_item, items).is_unchanged()
            for item, old_item in zip(
                new, match_old_list_items_by_key(new, old, self.schema), strict=True
            )
        )


def match_old_list_items_by_key(
    items: list[JsonValue], old: JsonValue, schema: StructuralSchema
) -> Iterator[JsonValue]:
    """Yield for each new list item the old item with the same list map keys, or None."""
    keys = _list_map_key_names(schema)
    candidates = old if keys and isinstance(old, list) else []
    charge_cpu_budget(10 * (len(items) + len(candidates)))
    by_key = {_list_map_key_values(item, keys): item for item in reversed(candidates)}
    for item in items:
        yield by_key.get(key) if by_key and (key := _list_map_key_values(item, keys)) else None


def _list_map_key_names(schema: StructuralSchema) -> list[str]:
    return schema.source.get("x-kubernetes-list-map-keys") or []


def _list_map_key_values(item: JsonValue, keys: list[str]) -> tuple[JsonValue, ...]:
    values = tuple(item.get(key) for key in keys) if isinstance(item, dict) else ()
    return values if all(isinstance(value, (str, int, float)) for value in values) else ()
