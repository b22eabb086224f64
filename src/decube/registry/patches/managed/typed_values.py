"""Compares, merges and prunes values by their `MergeSchema`, like `typed.TypedValue`."""

from __future__ import annotations

from collections import Counter, deque
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from decube import _native
from decube.kit.documents.limits import shorten_for_message
from decube.registry.patches.managed.field_sets import (
    MEMBER,
    SELF,
    FieldSet,
    difference,
    format_path_element,
    includes_field_itself,
    recursive_difference,
    union,
)

if TYPE_CHECKING:
    from collections.abc import Iterable

    from decube.kube.metadata import JsonValue, Object
    from decube.registry.patches.managed.shapes import MergeSchema

_UNMANAGED: Final = frozenset({"apiVersion", "kind"})
_UNMANAGED_METADATA: Final = frozenset(
    {
        "name",
        "namespace",
        "creationTimestamp",
        "selfLink",
        "uid",
        "clusterName",
        "generation",
        "managedFields",
        "resourceVersion",
    }
)
_UNMANAGED_FIELDS: Final[FieldSet] = {
    **{f"f:{name}": MEMBER for name in _UNMANAGED},
    "f:metadata": {SELF: MEMBER, **{f"f:{name}": MEMBER for name in _UNMANAGED_METADATA}},
}


class FieldDiff(NamedTuple):
    """The fields that differ between two objects, like `typed.Comparison`."""

    removed: FieldSet
    modified: FieldSet
    added: FieldSet

    @property
    def added_or_modified(self) -> FieldSet:
        """The fields that were added or modified."""
        return union(self.modified, self.added) if self.modified else self.added

    def without_fields(self, ignored: FieldSet) -> FieldDiff:
        """Return this diff without the `ignored` fields and their descendants."""
        return FieldDiff(*(recursive_difference(fields, ignored) for fields in self))


class ServerSideApplyKindSchema:
    """A kind's server-side apply schema, and the empty object that creates are diffed against.

    Here a field has the same path in all API versions; not so in `ConvertingKindSchema`.
    """

    def __init__(self, shape: MergeSchema, empty: Object) -> None:
        self.shape = shape
        self.empty = empty
        self.empty_for_diff = without_unmanaged_fields(empty)

    def other_versions(self, entries: Iterable[Object]) -> list[str]:  # noqa: ARG002 - overridden
        """Return the API versions of the `managedFields` entries that need a conversion."""
        return []

    def shape_in(self, api_version: str) -> MergeSchema:  # noqa: ARG002 - overridden
        """Return the schema of an API version."""
        return self.shape

    def convert(self, item: Object, api_version: str) -> Object:  # noqa: ARG002 - overridden
        """Return an object with the field paths of an API version."""
        return item

    def diff_in(self, api_version: str, old: Object, new: Object, ignored: FieldSet) -> FieldDiff:
        """Return the fields that differ between two objects, by their paths in an API version."""
        old, new = self.convert(old, api_version), self.convert(new, api_version)
        return diff_fields(
            without_unmanaged_fields(old), without_unmanaged_fields(new), self.shape_in(api_version)
        ).without_fields(ignored)


def without_unmanaged_fields(item: Object) -> Object:
    """Return an object without the fields that no manager owns, such as `metadata.uid`."""
    metadata = {**(item.get("metadata") or {})}
    for name in _UNMANAGED_METADATA.intersection(metadata):
        del metadata[name]
    stripped = {**item, "metadata": metadata}
    for name in _UNMANAGED:
        stripped.pop(name, None)
    return stripped


def without_unmanaged_paths(fields: FieldSet) -> FieldSet:
    """Return a `FieldsV1` set without the paths that no manager owns, such as `metadata.uid`."""
    return difference(fields, _UNMANAGED_FIELDS)


def diff_fields(old_map: Object, new_map: Object, shape: MergeSchema) -> FieldDiff:
    """Return the fields that differ between two objects or maps."""
    return FieldDiff(*_native.diff_fields(old_map, new_map, shape))


def sorted_field_set(fields: FieldSet) -> FieldSet:
    """Return a `FieldsV1` set with its keys in upstream's order, since clients compare the JSON."""
    return _native.with_sorted_keys(fields)


class AppliedFieldCollector:
    """Builds the `FieldsV1` set of an apply configuration, and collects its schema violations.

    Every map entry and list item is a member of the set. A struct is a member only if it is empty.
    """

    def __init__(self) -> None:
        self.errors: list[str] = []
        self._path_texts: dict[tuple[str, ...], str] = {(): ""}

    def collect_fields(
        self, value: JsonValue, shape: MergeSchema, path: tuple[str, ...] = ()
    ) -> FieldSet:
        """Return the paths of the fields that a value sets, as a `FieldsV1` set."""
        if shape.is_atomic or not value:
            return {}
        if isinstance(value, dict):
            return self._collect_map_fields(value, shape, path)
        return self._collect_list_fields(value, shape, path) if isinstance(value, list) else {}

    def _collect_map_fields(
        self, value: dict[str, Any], shape: MergeSchema, path: tuple[str, ...]
    ) -> FieldSet:
        fields: FieldSet = {}
        for name, item in value.items():
            field, child_path = shape.field_schemas.get(name), (*path, f"f:{name}")
            if field is None and shape.items is None:
                self.errors.append(
                    f"{self._format_path(path)}.{name}: field not declared in schema"
                )
            child = field or shape.item_schema
            child_fields = self.collect_fields(item, child, child_path)
            if child_fields:
                fields[f"f:{name}"] = child_fields if field else {SELF: MEMBER, **child_fields}
            elif field is None or not _is_granular_map_or_list(item, child):
                fields[f"f:{name}"] = MEMBER
        return fields

    def _collect_list_fields(
        self, value: list[Any], shape: MergeSchema, path: tuple[str, ...]
    ) -> FieldSet:
        fields: FieldSet = {}
        for item in value if shape.keys is not None else ():
            step = shape.path_element_of_item(item)
            if step in fields:
                key = format_path_element(step)
                self.errors.append(f"{self._format_path(path)}: duplicate entries for key {key}")
            child_fields = (
                {}
                if step in fields
                else self.collect_fields(item, shape.item_schema, (*path, step))
            )
            fields[step] = {SELF: MEMBER, **child_fields} if child_fields else MEMBER
        return fields

    def _format_path(self, path: tuple[str, ...]) -> str:
        """Return a path as text. It is cached, because many errors can be below one long key."""
        if path not in self._path_texts:
            text = self._format_path(path[:-1]) + format_path_element(path[-1])
            self._path_texts[path] = shorten_for_message(text)
        return self._path_texts[path]


def _is_granular_map_or_list(value: JsonValue, shape: MergeSchema) -> bool:
    """Return whether field managers own a value's fields or items instead of the whole value."""
    if shape.is_atomic:
        return False
    return (
        bool(value) if isinstance(value, dict) else type(value) is list and shape.keys is not None
    )


def to_field_set(value: JsonValue, shape: MergeSchema) -> FieldSet:
    """Return the fields that a value sets, as a `FieldsV1` set, ignoring schema errors."""
    return AppliedFieldCollector().collect_fields(value, shape)


def ensure_named_fields_are_members(fields: FieldSet, shape: MergeSchema) -> FieldSet:
    """Return a `FieldsV1` set plus the parent fields, like `EnsureNamedFieldsAreMembers`."""
    result: FieldSet = {}
    for step, node in fields.items():
        if step == SELF:
            result[step] = node
            continue
        prefix, _, name = step.partition(":")
        field = shape.field_schemas.get(name) if prefix == "f" else None
        child_fields = ensure_named_fields_are_members(node, field or shape.item_schema)
        result[step] = (
            {SELF: MEMBER, **child_fields} if child_fields and field is not None else child_fields
        )
    return result


def merge_apply_configuration(live: JsonValue, config: JsonValue, shape: MergeSchema) -> JsonValue:
    """Merge an applied configuration into a live value. Nothing is removed."""
    if shape.is_atomic or not (live or config):
        return config
    types = {type(value) for value in (live, config) if value is not None}
    if types == {dict}:
        live, merged = live or {}, dict(live or {})
        for name, item in (config or {}).items():
            child = shape.field_schemas.get(name) or shape.item_schema
            merged[name] = (
                merge_apply_configuration(live[name], item, child) if name in live else item
            )
        return merged
    if types == {list} and shape.keys is not None:
        return _merge_associative_lists(live or [], config or [], shape)
    return config


def _merge_associative_lists(live: list[Any], config: list[Any], shape: MergeSchema) -> list[Any]:
    """Merge associative lists by key, in the order of the applied configuration.

    An item that is only in the live list keeps its place after the live item that precedes it.
    """
    items, merged = shape.item_schema, []
    steps = [shape.path_element_of_item(item) for item in live]
    # Repeated items are not merged with a new one.
    counts = Counter(steps)
    live_by_key = {step: item for step, item in zip(steps, live, strict=True) if counts[step] == 1}
    applied = {shape.path_element_of_item(item): item for item in config}
    order = list(applied)
    positions = {step: position for position, step in enumerate(order)}
    shared = deque(step for step in order if step in counts)
    live_index = applied_index = 0
    while live_index < len(live) or applied_index < len(order):
        step = steps[live_index] if live_index < len(live) else None
        if step is not None and step not in applied:
            merged.append(live[live_index])
            live_index += 1
            continue
        if applied_index == len(order):
            live_index += 1
            continue
        name = order[applied_index]
        if step not in (None, name) and shared and shared[0] != step:
            live_index += 1
            continue
        if step is not None and positions[step] <= applied_index:
            live_index += 1
        merged.append(
            merge_apply_configuration(live_by_key[name], applied[name], items)
            if name in live_by_key
            else applied[name]
        )
        applied_index += 1
        if shared and shared[0] == name:
            shared.popleft()
    return merged


def remove_fields(value: JsonValue, fields: FieldSet, shape: MergeSchema) -> JsonValue:
    """Return a value without the fields in a set, or None if nothing is left."""
    if not isinstance(value, (dict, list)):
        return value
    if not value or shape.is_atomic:
        return None
    if isinstance(value, dict):
        children = {name: shape.field_schemas.get(name) or shape.item_schema for name in value}
        nodes = {name: fields.get(f"f:{name}") for name in value}
        return {
            name: item
            if (node := nodes[name]) is None
            else remove_fields(item, node, children[name])
            for name, item in value.items()
            if (node := nodes[name]) is None or not includes_field_itself(node)
        } or None
    if shape.keys is None:
        return None
    with_nodes = [(item, fields.get(shape.path_element_of_item(item))) for item in value]
    return [
        item if node is None else remove_fields(item, node, shape.item_schema)
        for item, node in with_nodes
        if node is None or not includes_field_itself(node)
    ] or None


def restore_empty_values(pruned: JsonValue, config: JsonValue, shape: MergeSchema) -> JsonValue:
    """Put back an applied `{}` or `[]` that pruning has turned into a null, which would be lost."""
    if pruned is None:
        return config if shape.rejects_null else None
    if isinstance(pruned, dict) and isinstance(config, dict):
        fields = shape.field_schemas
        return {
            name: restore_empty_values(item, config.get(name), fields.get(name, shape.item_schema))
            for name, item in pruned.items()
        }
    if isinstance(pruned, list) and isinstance(config, list) and shape.keys:
        step = shape.path_element_of_item
        applied = {step(item): item for item in config}
        return [
            restore_empty_values(item, applied.get(step(item)), shape.item_schema)
            for item in pruned
        ]
    return pruned
