"""The references in the message of an approval: `${parameter}` and `${step.OUTPUT}`. No I/O.

What only looks like one stays text, because released messages can contain anything.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.jobs.types import OUTPUT_NAME

if TYPE_CHECKING:
    from collections.abc import Callable

_REFERENCE: Final = re.compile(rf"\$\{{(?:([A-Za-z0-9_-]+)\.)?({OUTPUT_NAME.pattern})\}}")


class Reference(NamedTuple):
    """A value of a `step`, or a parameter if that is ""."""

    step: str
    name: str

    def __str__(self) -> str:
        return f"${{{'.'.join(filter(None, self))}}}"


def references_in(message: str) -> list[Reference]:
    """Return the references in a message, in their order."""
    return [Reference(*found) for found in _REFERENCE.findall(message)]


def substitute(message: str, value_of: Callable[[Reference], str | None]) -> str:
    """Replace each reference that has a value. References in the values stay text."""

    def replacement(found: re.Match[str]) -> str:
        value = value_of(Reference(*found.groups("")))
        return found[0] if value is None else value

    return _REFERENCE.sub(replacement, message)
