"""How the values of a table are stored, and what a later release may have added to them. Pure."""

from __future__ import annotations

from functools import cached_property
from typing import TYPE_CHECKING, Any, Final

import msgspec

from decube.kit.documents.unknown_fields import keep_unknown_fields

if TYPE_CHECKING:
    from collections.abc import Callable
    from typing import TypeForm


class RowFormat[T]:
    """A format given by two functions. `decode` raises `ValueError` for a damaged value."""

    def __init__(self, encode: Callable[[T], bytes], decode: Callable[[bytes], T]) -> None:
        self.encode = encode
        self.decode = decode

    def encode_update(self, stored: bytes, old: T, new: T) -> bytes:  # noqa: ARG002
        """Encode the successor of `old`, which was decoded from `stored`."""
        return self.encode(new)

    def is_of_later_kind(self, stored: bytes) -> bool:  # noqa: ARG002
        """Return whether a value that cannot be decoded is of a kind that this release lacks."""
        return False


RAW: Final = RowFormat[bytes](bytes, bytes)
"""For rows whose key says everything, and for opaque values. They are never damaged."""


class JsonRowFormat[T](RowFormat[T]):
    """JSON of a type. The tags of a union of structs are its kinds."""

    def __init__(self, value_type: TypeForm[T]) -> None:
        super().__init__(msgspec.json.encode, self._decode)
        self._type = value_type

    def _decode(self, stored: bytes) -> T:
        return self._decoder.decode(stored)

    @cached_property
    def _decoder(self) -> msgspec.json.Decoder[T]:
        return msgspec.json.Decoder(self._type)

    def encode_update(self, stored: bytes, old: T, new: T) -> bytes:
        """Encode the successor of `old`, with the fields of `stored` that this release lacks."""
        known, encoded = self.encode(old), self.encode(new)
        if known == stored or type(old) is not type(new):
            return encoded
        try:
            trees = map(msgspec.json.decode, (stored, known, encoded))
            merged = msgspec.json.encode(keep_unknown_fields(*trees, omits_empty=False))
            # A nested struct may have become one of another kind, which knows such a field.
            return merged if self.decode(merged) == self.decode(encoded) else encoded
        except ValueError, RecursionError:
            return encoded

    def is_of_later_kind(self, stored: bytes) -> bool:
        """Return whether a value is a JSON object with a tag that this release lacks."""
        from msgspec import inspect  # noqa: PLC0415 - slow to import, and rarely needed

        info = inspect.type_info(self._type)
        members = info.types if isinstance(info, inspect.UnionType) else (info,)
        kinds = [kind for kind in members if isinstance(kind, inspect.StructType) and kind.tag]
        if not kinds:
            return False
        try:
            tag = msgspec.json.decode(stored, type=dict[str, Any]).get(kinds[0].tag_field or "")
        except ValueError, RecursionError:
            return False
        return isinstance(tag, str) and all(tag != kind.tag for kind in kinds)
