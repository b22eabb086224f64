r"""Reads the items of a loop from a text, and validates them. No I/O.

["eu", 1.10, {"a": 1}]    a JSON array: strings without their quotes, all else as it is written
eu\nus                    any other text: one item in each line that is not blank
eu, us                    with a separator: the parts, without the spaces around them
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import msgspec

from decube.jobs.definitions.arguments import value_error
from decube.jobs.types import Parameter
from decube.kit.errors import Invalid
from decube.kit.text import BYTE_ORDER_MARK
from decube.model.names import quoted

if TYPE_CHECKING:
    from collections.abc import Sequence

ITEMS_MAX: Final = 500
_ANY_TEXT: Final = Parameter("item")


def parse_items(subject: str, text: str, separator: str, field: str = "for_each") -> list[str]:
    """Return the items in a text, which errors call `subject`. Raises `Invalid`."""
    text = text.removeprefix(BYTE_ORDER_MARK)
    if separator:
        return [item for part in text.split(separator) if (item := part.strip())]
    if not text.lstrip().startswith("["):
        return [line.removesuffix("\r") for line in text.split("\n") if line.strip()]
    try:
        elements = map(bytes, msgspec.json.decode(text, type=list[msgspec.Raw]))
        return [
            msgspec.json.decode(raw, type=str) if raw.startswith(b'"') else raw.decode()
            for raw in elements
        ]
    except (msgspec.DecodeError, RecursionError) as error:
        raise Invalid(
            f"{subject} begins with [ but is not a JSON array ({error}): correct it, or give "
            f"{field} a separator"
        ) from error


def validate_items(subject: str, items: Sequence[str]) -> None:
    """Raise `Invalid` unless each item can be a variable, and tells its run from the others."""
    if len(items) > ITEMS_MAX:
        raise Invalid(f"{subject} has {len(items)} items, at most {ITEMS_MAX} are allowed")
    seen: set[str] = set()
    for number, item in enumerate(items, start=1):
        if reason := value_error(_ANY_TEXT, item) if item else "is empty":
            raise Invalid(f"item {number} of {subject} {reason}")
        if item in seen:
            raise Invalid(f"{subject} has the item {quoted(item)} twice")
        seen.add(item)
