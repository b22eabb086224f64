"""JSON patches (RFC 6902): a list of operations on paths."""

from __future__ import annotations

from typing import Any, Final

import msgspec

from decube.kit.document_limits import (
    EXPANSION_BYTES_MAX,
    VALUES_MAX,
    TooDeep,
    TooLarge,
    too_many_values,
)
from decube.kit.json_documents import check_limits, count_values
from decube.parts.orchestrator.model.errors import StatusError, bad_request

_OPERATIONS_MAX: Final = 10_000


class UnequalValue(ValueError):
    """The value of a `test` is another one."""


def apply_json_patch(value: Any, operations: Any) -> Any:  # noqa: ANN401 - any JSON
    """Return the patched value. Raises `StatusError`."""
    if not isinstance(operations, list):
        raise bad_request("a JSON patch is a list of operations")
    if len(operations) > _OPERATIONS_MAX:
        raise StatusError(
            "RequestEntityTooLarge",
            f"The allowed maximum operations in a JSON patch is {_OPERATIONS_MAX}, got "
            f"{len(operations)}",
        )
    # Operations modify both in place, and a patch is applied again after a conflict.
    document, copies = [_copy(value)], _Copies()
    try:
        for operation in _copy(operations):
            _apply(document, operation, copies)
        check_limits(msgspec.json.encode(document[0]))
    except TooLarge as error:
        raise StatusError("RequestEntityTooLarge", f"the result is too large: {error}") from error
    except (LookupError, TypeError, ValueError, AttributeError, RecursionError) as error:
        reason = TooDeep() if isinstance(error, RecursionError) else error
        raise StatusError(
            "Invalid", f"the server rejected our request due to an error in our request: {reason}"
        ) from error
    return document[0]


def _copy(value: Any) -> Any:  # noqa: ANN401 - any JSON
    return msgspec.json.decode(msgspec.json.encode(value))


class _Copies:
    """Limits the sum of all copies: each can double the document."""

    def __init__(self) -> None:
        self._bytes = self._values = 0

    def copy(self, value: Any) -> Any:  # noqa: ANN401 - any JSON
        """Return a copy. Raises `TooLarge`."""
        encoded = msgspec.json.encode(value)
        self._bytes += len(encoded)
        if self._bytes > EXPANSION_BYTES_MAX:
            raise TooLarge(f"the copies of the patch have more than {EXPANSION_BYTES_MAX} bytes")
        self._values += count_values(encoded)
        if self._values > VALUES_MAX:
            raise too_many_values()
        return msgspec.json.decode(encoded)


def _apply(document: list[Any], operation: dict[str, Any], copies: _Copies) -> None:
    path = _path(operation["path"])
    match operation["op"]:
        case "add":
            _add(document, path, operation["value"])
        case "remove":
            _remove(document, path)
        case "replace":
            parent, name = _find(document, path)
            if not isinstance(parent, dict):  # Kubernetes also replaces a missing field
                _item(parent, name)
            parent[name] = operation["value"]
        case "move":
            _add(document, path, _remove(document, _path(operation["from"])))
        case "copy":
            parent, name = _find(document, _path(operation["from"]))
            _add(document, path, copies.copy(_item(parent, name)))
        case "test":
            parent, name = _find(document, path)
            if _item(parent, name) != operation["value"]:
                raise UnequalValue(f"testing path {operation['path']} value failed")
        case other:
            raise ValueError(f"Unexpected kind: {other}")


def _path(text: str) -> list[str]:
    """Return the steps of a pointer, below a list that has the document."""
    if text and not text.startswith("/"):
        raise ValueError(f'the path "{text}" does not start with /')
    return ["0", *(part.replace("~1", "/").replace("~0", "~") for part in text.split("/")[1:])]


def _find(document: Any, path: list[str]) -> tuple[Any, Any]:  # noqa: ANN401 - any JSON
    """Return the object or list that has the last step, and the step as its key."""
    value = document
    for step in path[:-1]:
        value = _item(value, _key(value, step))
    return value, _key(value, path[-1])


def _key(value: Any, step: str) -> Any:  # noqa: ANN401
    if isinstance(value, list):
        if step == "-":
            return len(value)
        if not step.isdecimal() or not step.isascii():
            raise ValueError(f"{step} is not a place in a list")
        return int(step)
    return step


def _item(value: Any, key: Any) -> Any:  # noqa: ANN401
    try:
        return value[key]
    except (KeyError, IndexError, TypeError):
        raise ValueError(f"missing value: unable to find key {key}") from None


def _add(document: list[Any], path: list[str], value: Any) -> None:  # noqa: ANN401
    parent, key = _find(document, path)
    if isinstance(parent, list) and parent is not document:
        if key > len(parent):
            raise ValueError(f"unable to access invalid index: {key}")
        parent.insert(key, value)
    else:
        parent[key] = value


def _remove(document: list[Any], path: list[str]) -> Any:  # noqa: ANN401
    parent, key = _find(document, path)
    removed = _item(parent, key)
    del parent[key]
    return removed
