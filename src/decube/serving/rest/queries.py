"""Reads query parameters in handlers that do not declare them yet."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.serving.rest.parameters import parse_boolean, parse_count

if TYPE_CHECKING:
    from collections.abc import Mapping


def read_boolean(parameters: Mapping[str, str], name: str) -> bool:
    """Read a boolean; absent is false."""
    return parse_boolean(name, parameters.get(name, "false"))


def read_count(parameters: Mapping[str, str], name: str) -> int:
    """Read a number without a sign; absent is 0."""
    return parse_count(name, parameters.get(name, "0"))
