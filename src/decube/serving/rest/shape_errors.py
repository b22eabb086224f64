"""Explains why a JSON body does not have the shape of a struct.

msgspec reports the position and path only as text, in the terms of Python:

    Expected `array`, got `str` - at `$.command`    ->  command: expected a list, got text
"""

from __future__ import annotations

import re
from functools import cache
from typing import TYPE_CHECKING, Final, NamedTuple

import msgspec
from msgspec import inspect

from decube.model.names import shown
from decube.serving.rest.parameters import spelling_hint

if TYPE_CHECKING:
    from collections.abc import Sequence

_AT_PATH: Final = re.compile(r"(?P<reason>.*?)(?: - at `(?P<path>[^`]*)`)?", re.DOTALL)
_UNKNOWN_FIELD: Final = re.compile(r"Object contains unknown field `(?P<name>.*)`", re.DOTALL)
_MISSING_FIELD: Final = re.compile(r"Object missing required field `(?P<name>.*)`", re.DOTALL)
_WRONG_CHOICE: Final = re.compile(r"Invalid enum value (?P<value>.*)", re.DOTALL)
_STEP: Final = re.compile(r"[^.\[\]]+")
_TYPE: Final = re.compile(r"`([a-z |]+)`")
_WORDS: Final = {
    "array": "a list",
    "bool": "true or false",
    "float": "a number",
    "int": "a whole number",
    "object": "an object",
    "str": "text",
}


class ShapeError(NamedTuple):
    """What is wrong, and the path of the field; "" for the whole body."""

    message: str
    field: str


def explain(text: str, shape: type[msgspec.Struct], body: bytes) -> ShapeError:
    """Translate the text of a `msgspec.ValidationError` about a body."""
    found = _AT_PATH.fullmatch(text)
    reason, path = (found["reason"], found["path"] or "$") if found else (text, "$")
    path = path.removeprefix("$").removeprefix(".")
    if unknown := _UNKNOWN_FIELD.fullmatch(reason):
        field = _below(path, unknown["name"])
        hint = spelling_hint(unknown["name"], _names_at(shape, path))
        return ShapeError(f"unknown field {shown(field)}: {hint}", field)
    if missing := _MISSING_FIELD.fullmatch(reason):
        field = _below(path, missing["name"])
        return ShapeError(f"{field} is required", field)
    if path.endswith("[...]"):
        path = _key_with_wrong_value(path.removesuffix("[...]"), body)
    elif wrong := _WRONG_CHOICE.fullmatch(reason):
        kind = _type_at(shape, path)
        if isinstance(kind, inspect.LiteralType):
            choices = ", ".join(map(str, kind.values))
            return ShapeError(f"{path}: {wrong['value']} is not one of {choices}", path)
    reason = _TYPE.sub(_in_words, reason[:1].lower() + reason[1:])
    return ShapeError(f"{path or 'the body'}: {reason}", path)


def _in_words(found: re.Match[str]) -> str:
    return " or ".join(_WORDS.get(name, name) for name in found[1].split(" | "))


def _below(path: str, name: str) -> str:
    return f"{path}.{name}" if path else name


def _names_at(shape: type[msgspec.Struct], path: str) -> Sequence[str]:
    """Return the fields that an object at a path can have."""
    kind = _type_at(shape, path)
    return [one.encode_name for one in kind.fields] if isinstance(kind, inspect.StructType) else ()


def _type_at(shape: type[msgspec.Struct], path: str) -> inspect.Type | None:
    """Return the type at a path like `env_vars.args[0]`."""
    kind: inspect.Type | None = _type_of(shape)
    for step in _STEP.findall(path):
        if isinstance(kind, inspect.StructType):
            kind = next((one.type for one in kind.fields if one.encode_name == step), None)
        elif isinstance(kind, inspect.ListType | inspect.VarTupleType):
            kind = kind.item_type
        else:
            return None
    return kind


@cache
def _type_of(shape: type[msgspec.Struct]) -> inspect.Type:
    """Return the type of a body, which takes milliseconds to compute."""
    return inspect.type_info(shape)


def _key_with_wrong_value(path: str, body: bytes) -> str:
    """Return the path of the map entry that is not a text. msgspec reports only the map."""
    try:
        entries = msgspec.json.decode(body).get(path)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError):
        # The JSON after that value is malformed.
        return path
    if not isinstance(entries, dict):
        return path  # a map within another object
    wrong = next((key for key, value in entries.items() if not isinstance(value, str)), "")
    return f"{path}.{wrong}"
