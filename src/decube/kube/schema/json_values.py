"""Operations on JSON that need no schema."""

from typing import Any, Final

import msgspec

from decube._native import deep_copy, join_list_items

__all__ = [
    "deep_copy",
    "is_int64",
    "join_list_items",
    "json_equal",
    "list_or_empty",
    "whole_float_as_int",
]

_INT64: Final = 1 << 63
_encode = msgspec.json.Encoder(order="sorted").encode


def json_equal(left: object, right: object) -> bool:
    """Return whether two JSON values are equal. Unlike with `==`, `true` differs from 1."""
    if left is right or left != right:
        return left is right
    if isinstance(left, dict) and isinstance(right, dict):
        return _encode(left) == _encode(right) or all(
            map(json_equal, left.values(), map(right.get, left), strict=False)
        )
    if isinstance(left, list) and isinstance(right, list):
        return all(map(json_equal, left, right, strict=False))
    return isinstance(left, bool) == isinstance(right, bool)


def list_or_empty(value: object) -> list[Any]:
    """Return a JSON value if it is a list, or else an empty list."""
    return value if isinstance(value, list) else []


def whole_float_as_int(value: object) -> object:
    """Return 2 for 2.0, as Go writes it. Floats beyond int64 and other values are kept."""
    return int(value) if type(value) is float and is_int64(value) else value


def is_int64(number: float) -> bool:
    """Return whether a number is whole and within the range of int64."""
    return -_INT64 <= number < _INT64 and number % 1 == 0
