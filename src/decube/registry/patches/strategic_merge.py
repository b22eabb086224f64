"""Strategic merge patch: a merge patch that also merges lists, by their `patchMergeKey`.

    containers: [{name: a, image: 1}, {name: b}]
    patch       containers: [{name: a, image: 2}]            -> a has image 2, b stays
    patch       containers: [{name: b, $patch: delete}]      -> only a stays

The directives are `$setElementOrder/FIELD` for the order of a list,
`$deleteFromPrimitiveList/FIELD` for strings to remove, `$retainKeys` for the fields to keep, and
`$patch` to replace or delete an object or list.
"""

from __future__ import annotations

from collections import Counter, deque
from typing import TYPE_CHECKING, Any, Final

import msgspec

from decube.kube.errors import StatusError, bad_request
from decube.kube.schema.json_values import list_or_empty
from decube.kube.schema.types import GoStructField, json_fields_of_struct

if TYPE_CHECKING:
    from collections.abc import Hashable

    from decube.kube.metadata import JsonValue

_DIRECTIVE: Final = "$patch"
_RETAIN_KEYS: Final = "$retainKeys"
_SET_ORDER: Final = "$setElementOrder/"
_DELETE_FROM_LIST: Final = "$deleteFromPrimitiveList/"
_DIRECTIVES: Final = (_DIRECTIVE, _RETAIN_KEYS, _SET_ORDER, _DELETE_FROM_LIST)
_FREE_REPEATS: Final = 3
"""A patch may repeat a merge key legitimately: a port number occurs once per protocol."""
_REPEATED_BYTES_MAX: Final = 512 * 1024
_encode = msgspec.json.Encoder(order="sorted").encode


def apply_strategic_merge_patch(
    value: JsonValue, patch: dict[str, Any], struct: str
) -> dict[str, Any]:
    """Return a patched copy of `value`, whose Go type is named `struct`. Raises `StatusError`."""
    directive = patch.get(_DIRECTIVE, "merge")
    if directive not in ("merge", "replace", "delete"):
        raise bad_request(f"Unknown patch type found: {directive}")
    if directive != "merge":
        return {} if directive == "delete" else _strip_patch_directives(patch)
    fields = _go_struct_fields_by_json_name(struct)
    merged = dict(value) if isinstance(value, dict) else {}
    if (retained := patch.get(_RETAIN_KEYS)) is not None:
        kept = _parse_patch_directive_list(retained, _RETAIN_KEYS)
        merged = {name: item for name, item in merged.items() if name in kept}
    for name, removed in patch.items():
        if name.startswith(_DELETE_FROM_LIST):
            field, gone = (
                name.removeprefix(_DELETE_FROM_LIST),
                _parse_patch_directive_list(removed, name),
            )
            items = list_or_empty(merged.get(field))
            merged[field] = [item for item in items if _hashable_json(item) not in gone]
    for name, change in patch.items():
        if name.startswith(_DIRECTIVES):
            continue
        if change is None or (name not in merged and _get_patch_directive(change) == "delete"):
            merged.pop(name, None)
        else:
            # Without `$setElementOrder`, the order in the patch applies.
            order = patch.get(f"{_SET_ORDER}{name}", change)
            merged[name] = _patch_field(merged.get(name), change, fields.get(name), order)
    _set_order_of_unpatched_lists(merged, patch, fields)
    return merged


def _set_order_of_unpatched_lists(
    merged: dict[str, Any], patch: dict[str, Any], fields: dict[str, GoStructField]
) -> None:
    """Apply `$setElementOrder` to the lists that the patch does not otherwise mention."""
    for name, order in patch.items():
        field = name.removeprefix(_SET_ORDER)
        if name.startswith(_SET_ORDER) and field not in patch and list_or_empty(merged.get(field)):
            key = fields[field].patch_merge_key if field in fields else ""
            merged[field] = _apply_set_element_order(merged[field], merged[field], order, key)


def _go_struct_fields_by_json_name(struct: str) -> dict[str, GoStructField]:
    is_struct = "/" in struct and not struct.startswith(("[]", "map ", "message "))
    return json_fields_of_struct(struct) if is_struct else {}


def _patch_field(
    value: JsonValue, change: JsonValue, field: GoStructField | None, order: JsonValue
) -> JsonValue:
    # A new list is not merged with itself: ports can have the same number.
    if value is None or (field is not None and field.patch_strategy == "replace"):
        return _strip_patch_directives(change)
    field_type = field.type if field is not None else ""
    if isinstance(change, dict):
        return apply_strategic_merge_patch(value, change, field_type.removeprefix("map "))
    if not isinstance(change, list) or field is None or "merge" not in field.patch_strategy:
        return change
    present = list_or_empty(value)
    if not field.patch_merge_key:
        merged = list({_hashable_json(item): item for item in (*present, *change)}.values())
        return _apply_set_element_order(merged, present, order, "")
    merged = _merge_lists_by_merge_key(
        present, change, field.patch_merge_key, field_type.removeprefix("[]")
    )
    if order is not change:
        # In Kubernetes, new items overwrite deleted ones in the slice that has the old order.
        present = merged[: len(present)]
    return _apply_set_element_order(merged, present, order, field.patch_merge_key)


def _merge_lists_by_merge_key(
    present: list[Any], change: list[Any], key: str, struct: str
) -> list[Any]:
    """Merge two lists of objects by their merge key."""
    if "replace" in map(_get_patch_directive, change):
        return list(_strip_patch_directives(change))
    for item in change:
        if not isinstance(item, dict) or key not in item:
            raise bad_request(f"map: {item} does not contain declared merge key: {key}")
        if item.get(_DIRECTIVE, "merge") not in ("merge", "delete"):
            raise bad_request(f"Unknown patch type found: {item[_DIRECTIVE]}")
    deleted = {
        _merge_key_value_of_item(item, key) for item in change if item.get(_DIRECTIVE) == "delete"
    }
    merged = [
        item
        for item in present
        if not deleted or _merge_key_value_of_item(item, key) not in deleted
    ]
    positions, repeats = _list_positions_by_merge_key(merged, key), _DuplicateMergeKeyLimiter()
    for item in change:
        if item.get(_DIRECTIVE) == "delete":
            continue
        identity = _merge_key_value_of_item(item, key)
        position = positions.setdefault(identity, len(merged))
        if position == len(merged):
            merged.append(_strip_patch_directives(item))
        else:
            repeats.record_merge_and_check_limit(identity, merged[position])
            merged[position] = apply_strategic_merge_patch(merged[position], item, struct)
    return merged


class _DuplicateMergeKeyLimiter:
    """Limits the work that a strategic merge patch can cause by repeating the same merge key."""

    def __init__(self) -> None:
        self._counts: Counter[Hashable] = Counter()
        self._bytes = 0

    def record_merge_and_check_limit(self, identity: Hashable, item: object) -> None:
        """Count one merge into a list item. Raises `StatusError` if the limit is exceeded."""
        self._counts[identity] += 1
        if self._counts[identity] > _FREE_REPEATS:
            self._bytes += len(_encode(item))
            if self._bytes > _REPEATED_BYTES_MAX:
                message = "the patch repeats a merge key too often: name each item once"
                raise StatusError("RequestEntityTooLarge", message)


def _apply_set_element_order(
    merged: list[Any], present: list[Any], order: JsonValue, key: str
) -> list[Any]:
    """Sort list items as `$setElementOrder` says. Unlisted items keep their relative order."""
    if not isinstance(order, list):
        return merged
    requested, original = (
        _list_positions_by_merge_key(order, key),
        _list_positions_by_merge_key(present, key),
    )
    keyed = [(_merge_key_value_of_item(item, key), item) for item in merged]
    named = deque(
        sorted((pair for pair in keyed if pair[0] in requested), key=lambda p: requested[p[0]])
    )
    ordered = []
    for identity, item in keyed:
        if identity not in requested:
            position = original.get(identity, len(present))
            while named and original.get(named[0][0], -1) <= position:
                ordered.append(named.popleft()[1])
            ordered.append(item)
    return [*ordered, *(item for _, item in named)]


def _list_positions_by_merge_key(items: list[Any], key: str) -> dict[Hashable, int]:
    return {
        _merge_key_value_of_item(item, key): position
        for position, item in reversed(list(enumerate(items)))
    }


def _merge_key_value_of_item(item: object, key: str) -> Hashable:
    """Return what identifies a list item. Storage omits a key that is empty or null."""
    if key and isinstance(item, dict):
        item = "" if item.get(key) is None else item[key]
    return _hashable_json(item)


def _hashable_json(value: object) -> Hashable:
    """Return a hashable key that is equal for equal JSON values.

    Numbers are encoded, because a client could choose numbers whose hashes collide.
    """
    return value if isinstance(value, str) else _encode(value)


def _parse_patch_directive_list(values: object, directive: str) -> set[Hashable]:
    if not isinstance(values, list):
        raise bad_request(f"the value of {directive} is a list")
    return set(map(_hashable_json, values))


def _get_patch_directive(value: JsonValue) -> JsonValue:
    return value.get(_DIRECTIVE) if isinstance(value, dict) else None


def _strip_patch_directives(value: JsonValue) -> JsonValue:
    """Return a patch value without `$` directives, nulls and entries marked `$patch: delete`."""
    if isinstance(value, dict):
        return {
            name: _strip_patch_directives(item)
            for name, item in value.items()
            if not (
                name.startswith(_DIRECTIVES)
                or item is None
                or _get_patch_directive(item) == "delete"
            )
        }
    if isinstance(value, list):
        return [
            _strip_patch_directives(item)
            for item in value
            if _get_patch_directive(item) in (None, "merge")
        ]
    return value
