"""Reads values from the JSON payload of a webhook. No I/O.

A path is `release.assets.0.name`, or a JSON Pointer (RFC 6901) for keys with dots; `.` is the whole
payload. Only the objects along a path are decoded, and a value that is not a string keeps the
sender's spelling: the version `1.10` never becomes `1.1`.
"""

from __future__ import annotations

import re
from typing import Final
from urllib.parse import unquote_to_bytes

import msgspec

from decube.kit.errors import Invalid
from decube.kit.text import decode
from decube.model.names import quoted

PATH_LENGTH_MAX: Final = 256
PATH_DEPTH_MAX: Final = 16
_FORM_FIELD: Final = b"payload="
"""GitHub's default content type is a form with this one field."""
_POINTER: Final = re.compile(r"(/([^/~]|~[01])*)+")
_FOREIGN_SYNTAX: Final = re.compile(r"^\$(\.|$)|[\[\]]")
_decode_any: Final = msgspec.json.Decoder(msgspec.Raw).decode
_decode_object: Final = msgspec.json.Decoder(dict[str, msgspec.Raw]).decode
_decode_array: Final = msgspec.json.Decoder(list[msgspec.Raw]).decode


def parse_path(path: str, field: str = "path") -> tuple[str, ...]:
    """Split a path into keys and indexes. Raises `Invalid`."""
    if len(path) > PATH_LENGTH_MAX:
        raise Invalid(f"{field}: a path has at most {PATH_LENGTH_MAX} characters", field=field)
    if path == ".":
        return ()
    if _POINTER.fullmatch(path):
        keys = [key.replace("~1", "/").replace("~0", "~") for key in path.split("/")[1:]]
    elif path.startswith("/") or _FOREIGN_SYNTAX.search(path) or not all(keys := path.split(".")):
        raise Invalid(
            f"{field}: {quoted(path)} is not a path like commits.0.id or /commits/0/id", field=field
        )
    if len(keys) > PATH_DEPTH_MAX:
        raise Invalid(f"{field}: a path has at most {PATH_DEPTH_MAX} levels", field=field)
    return tuple(keys)


def matches(pattern: str, value: str) -> bool:
    """Return whether a whole value matches a pattern in which `*` is any text."""
    if "*" not in pattern:
        return value == pattern
    first, *middle, last = pattern.split("*")
    position, end = len(first), len(value) - len(last)
    if position > end or not value.startswith(first) or not value.endswith(last):
        return False
    for part in middle:
        if (position := value.find(part, position, end)) < 0:
            return False
        position += len(part)
    return True


def _parse_root(body: bytes) -> msgspec.Raw:
    # An invalid byte, as in the message of a commit, fails only the value that has it.
    text = decode(body, errors="surrogateescape")
    return _decode_any(text.encode(errors="surrogateescape"))


class Payload:
    """The body of a webhook, which must be JSON only if a value is read."""

    def __init__(self, body: bytes) -> None:
        # The content type is not signed, so the body itself decides.
        if body.startswith(_FORM_FIELD):
            body = unquote_to_bytes(body.removeprefix(_FORM_FIELD).replace(b"+", b" "))
        self._body = body
        self._root: msgspec.Raw | None = None
        self._members: dict[tuple[str, ...], dict[str, msgspec.Raw]] = {}

    def value_at(self, path: str) -> str | None:
        """Return a string, or the JSON of another value; None if it is absent or null.

        Raises `Invalid` if the payload is not JSON.
        """
        keys = parse_path(path)
        try:
            node = self._root = self._root or _parse_root(self._body)
            for depth, key in enumerate(keys):
                if (child := self._members_of(node, keys[:depth]).get(key)) is None:
                    return None
                node = child
            text = bytes(node).decode().strip()
            if text.startswith('"'):
                return msgspec.json.decode(text, type=str)
        except (msgspec.DecodeError, ValueError, RecursionError) as error:
            raise Invalid(f"cannot read {path}: the payload is not JSON in UTF-8") from error
        return None if text == "null" else text

    def _members_of(self, node: msgspec.Raw, keys: tuple[str, ...]) -> dict[str, msgspec.Raw]:
        """Return the members of an object, or the items of an array by index."""
        if keys not in self._members:
            text = bytes(node).lstrip()
            items = _decode_array(text) if text.startswith(b"[") else ()
            self._members[keys] = (
                _decode_object(text)
                if text.startswith(b"{")
                else {str(index): item for index, item in enumerate(items)}
            )
        return self._members[keys]
