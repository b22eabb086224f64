"""JSON patch (RFC 6902), with limits on the size of the result.

As in Kubernetes, a missing field or `value` reads as null, and an index can be negative.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

import msgspec

from decube.kit.documents.json_reader import check_limits, count_values
from decube.kit.documents.limits import (
    EXPANSION_BYTES_MAX,
    VALUES_MAX,
    TooDeep,
    TooLarge,
    too_many_values_error,
)
from decube.kube.errors import StatusError, bad_request

if TYPE_CHECKING:
    from decube.kube.metadata import JsonValue

_OPERATIONS_MAX: Final = 10_000


class PatchTestFailed(ValueError):
    """The `test` operation of a JSON patch found another value than it expected."""


def apply_json_patch(value: JsonValue, operations: JsonValue) -> JsonValue:
    """Return a value with a JSON patch applied. Raises `StatusError`."""
    if not isinstance(operations, list):
        raise bad_request("a JSON patch is a list of operations")
    if len(operations) > _OPERATIONS_MAX:
        raise StatusError(
            "RequestEntityTooLarge",
            f"The allowed maximum operations in a JSON patch is {_OPERATIONS_MAX}, got "
            f"{len(operations)}",
        )
    # Operations modify both in place, and a patch is applied again after a conflict.
    document, budget = [_deep_copy_json(value)], _CopyOperationSizeLimiter()
    try:
        for operation in _deep_copy_json(operations):
            _apply_operation(document, operation, budget)
        check_limits(msgspec.json.encode(document[0]))
    except TooLarge as error:
        raise StatusError("RequestEntityTooLarge", f"the result is too large: {error}") from error
    except (LookupError, TypeError, ValueError, AttributeError, RecursionError) as error:
        reason = TooDeep() if isinstance(error, RecursionError) else error
        raise StatusError(
            "Invalid", f"the server rejected our request due to an error in our request: {reason}"
        ) from error
    return document[0]


def _deep_copy_json(value: JsonValue) -> JsonValue:
    return msgspec.json.decode(msgspec.json.encode(value))


class _CopyOperationSizeLimiter:
    """Limits the total size of a JSON patch's `copy` operations: each can double the document."""

    def __init__(self) -> None:
        self._bytes = self._values = 0

    def copy_within_limit(self, value: JsonValue) -> JsonValue:
        """Return a deep copy of a value. Raises `TooLarge` if the patch has copied too much."""
        encoded = msgspec.json.encode(value)
        self._bytes += len(encoded)
        if self._bytes > EXPANSION_BYTES_MAX:
            raise TooLarge(f"the copies of the patch have more than {EXPANSION_BYTES_MAX} bytes")
        self._values += count_values(encoded)
        if self._values > VALUES_MAX:
            raise too_many_values_error()
        return msgspec.json.decode(encoded)


def _apply_operation(
    document: list[Any], operation: dict[str, Any], budget: _CopyOperationSizeLimiter
) -> None:
    path, value = _parse_pointer(operation["path"]), operation.get("value")
    match operation["op"]:
        case "add":
            _add_value_at_path(document, path, value)
        case "remove":
            _pop_value_at_path(document, path)
        case "replace":
            parent, name = _resolve_parent_and_key(document, path)
            if not isinstance(parent, dict):
                _get_child_value(parent, name)
            parent[name] = value
        case "move":
            moved = _pop_value_at_path(document, _parse_pointer(operation["from"]))
            _add_value_at_path(document, path, moved)
        case "copy":
            source = _get_value_at_path(document, _parse_pointer(operation["from"]))
            _add_value_at_path(document, path, budget.copy_within_limit(source))
        case "test":
            if _get_value_at_path(document, path) != value:
                raise PatchTestFailed(f"testing path {operation['path']} value failed")
        case other:
            raise ValueError(f"Unexpected kind: {other}")


def _parse_pointer(pointer: str) -> list[str]:
    """Split a JSON pointer into its unescaped segments, and prepend the index "0".

    Callers wrap the document in a one-item list, so that the root has a parent too.
    """
    if pointer and not pointer.startswith("/"):
        raise ValueError(f'the path "{pointer}" does not start with /')
    return ["0", *(part.replace("~1", "/").replace("~0", "~") for part in pointer.split("/")[1:])]


def _resolve_parent_and_key(document: JsonValue, path: list[str]) -> tuple[Any, Any]:
    """Return the container that holds the target of a path, and the target's key or index."""
    value = document
    for step in path[:-1]:
        value = _get_child_value(value, _parse_pointer_segment(value, step))
    return value, _parse_pointer_segment(value, path[-1])


def _parse_pointer_segment(value: JsonValue, step: str) -> JsonValue:
    if isinstance(value, list):
        if step == "-":
            return len(value)
        if not step.removeprefix("-").isdecimal() or not step.isascii():
            raise ValueError(f"{step} is not an index of a list")
        return int(step)
    return step


def _get_child_value(value: JsonValue, key: JsonValue) -> JsonValue:
    try:
        return value[key]
    except KeyError, IndexError, TypeError:
        raise ValueError(f"missing value: unable to find key {key}") from None


def _get_value_at_path(document: list[Any], path: list[str]) -> JsonValue:
    parent, key = _resolve_parent_and_key(document, path)
    return parent.get(key) if isinstance(parent, dict) else _get_child_value(parent, key)


def _add_value_at_path(document: list[Any], path: list[str], value: JsonValue) -> None:
    parent, key = _resolve_parent_and_key(document, path)
    if isinstance(parent, list) and parent is not document:
        index = key + len(parent) + 1 if key < 0 else key
        if not 0 <= index <= len(parent):
            raise ValueError(f"unable to access invalid index: {key}")
        parent.insert(index, value)
    else:
        parent[key] = value


def _pop_value_at_path(document: list[Any], path: list[str]) -> JsonValue:
    parent, key = _resolve_parent_and_key(document, path)
    removed = _get_child_value(parent, key)
    del parent[key]
    return removed
