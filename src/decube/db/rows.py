"""Rows and their index entries as keys and values of the store.

A row is JSON. Fields that the class does not know, because a newer program has written them, stay
in it when the row is updated. From version 2 of a table on, the last field is the version, so that
older programs do not misread a row:

    {"owner":"ada","cents":500,"$version":2}
"""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Any, Final

import msgspec

from decube.db.errors import SecretNeeded, UnreadableRow
from decube.db.ordering import KEY_ENCODINGS
from decube.kit.crypto import encryption
from decube.kit.crypto.encryption import UnknownSecret, UnreadableValue
from decube.kit.documents.unknown_fields import keep_unknown_fields
from decube.kit.errors import Invalid
from decube.kit.text import escape_bytes

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterable, Sequence

    from decube.db.definition import Definition, FieldInfo, Index
    from decube.db.schema import Rewrite, TableKeys
    from decube.db.table import Table
    from decube.store.types import KeyValue

_ENCODER: Final = msgspec.json.Encoder()
_FIELDS: Final = msgspec.json.Decoder(dict[str, msgspec.Raw])
_VERSION: Final = b',"$version":'
_VERSION_BYTES_MAX: Final = len(_VERSION) + 20
_CANNOT_ENCODE: Final = (TypeError, ValueError, OverflowError, RecursionError)


class RowCodec[Row: Table]:
    """Encodes, validates, encrypts and decodes the rows of one table class."""

    def __init__(
        self, definition: Definition[Row], keys: TableKeys, encryption: FieldCipher
    ) -> None:
        self.definition = definition
        self.keys = keys
        self._encryption = encryption
        self._version = definition.version
        self._title = definition.row_type.__name__
        self._primary = definition.key.name
        self._encode_primary = definition.key.encoder()
        self._decoder = msgspec.json.Decoder(definition.row_type)
        self._field_prefix = keys.prefix.decode().removeprefix("/decube/tables/")

    def key(self, value: Any) -> bytes:  # noqa: ANN401 - any primary key
        """Return the key of the row with a primary key. Raises `Invalid` for another type."""
        field = self.definition.key
        return self.keys.row + encoded(self.definition, field, value)

    def primary(self, row: Row) -> bytes:
        """Return the encoded primary key of a validated row."""
        return self._encode_primary(getattr(row, self._primary))

    def encode(self, row: Row, old_json: bytes | None = None) -> tuple[Row, bytes]:
        """Return the row as it will be read back, and its JSON. Raises `Invalid`.

        `old_json` is the JSON that it replaces, whose unknown fields are kept.
        """
        title = self._title
        for name in self.definition.required:
            value = getattr(row, name)
            if value is None or (hasattr(value, "__len__") and not len(value)):
                raise Invalid(f"{title}.{name} is required and cannot be empty", field=name)
        try:
            text = _ENCODER.encode(row)
            checked = self._decoder.decode(text)
        except _CANNOT_ENCODE as error:
            raise Invalid(f"cannot store this {title}: {error}") from error
        if checked != row and _has_non_finite(msgspec.to_builtins(row)):
            raise Invalid(f"cannot store this {title}: JSON has no NaN and no infinity")
        if old_json is not None:
            known = _ENCODER.encode(self._decoder.decode(old_json))
            if known != old_json:
                merged = keep_unknown_fields(*map(msgspec.json.decode, (old_json, known, text)))
                text = _ENCODER.encode(merged)
        return checked, text

    def seal(self, key: bytes, text: bytes) -> bytes:
        """Return the value of a row's key: its JSON with encrypted fields and the version."""
        if self.definition.encrypted:
            fields = _FIELDS.decode(text)
            for name in fields.keys() & self.definition.encrypted:
                sealed = self._encryption.encrypt(
                    bytes(fields[name]), self._field_prefix + name, key
                )
                fields[name] = msgspec.Raw(_ENCODER.encode(sealed))
            text = _ENCODER.encode(fields)
        return text if self._version == 1 else b"%s%s%d}" % (text[:-1], _VERSION, self._version)

    def text(self, kv: KeyValue, older: Rewrite | None = None) -> bytes:
        """Return a row's JSON with decrypted fields, as `encode` made it.

        `older` is the schema of the row, if it is not that of the class. Raises `UnreadableRow` and
        `SecretNeeded`.
        """
        encrypted: Collection[str] = self.definition.encrypted if older is None else older.encrypted
        version = self._version if older is None else older.version
        end = kv.value.rfind(_VERSION, -_VERSION_BYTES_MAX)
        if end >= 0 and not kv.value[end + len(_VERSION) : -1].isdigit():
            end = -1  # the key of a nested dictionary
        if (1 if end < 0 else int(kv.value[end + len(_VERSION) : -1])) != version:
            raise UnreadableRow(
                f"{escape_bytes(kv.key)} does not have version {version} of {self._title}"
            )
        text = kv.value if end < 0 else kv.value[:end] + b"}"
        if not encrypted:
            return text
        try:
            fields = _FIELDS.decode(text)
        except msgspec.DecodeError as error:
            raise self._unreadable(kv.key, error) from error
        for name in fields.keys() & set(encrypted):
            value = msgspec.json.decode(fields[name])
            fields[name] = msgspec.Raw(
                self._encryption.decrypt(value, self._field_prefix + name, kv.key)
            )
        return _ENCODER.encode(fields)

    def decode(self, key: bytes, text: bytes) -> Row:
        """Read the JSON of a row. Raises `UnreadableRow`."""
        try:
            return self._decoder.decode(text)
        except msgspec.DecodeError as error:
            raise self._unreadable(key, error) from error

    def _unreadable(self, key: bytes, error: Exception) -> UnreadableRow:
        return UnreadableRow(f"{escape_bytes(key)} is not a {self._title}: {error}")


class IndexEncoder:
    """Computes the index entries of rows: each entry's key, and whether it must be unique.

    `indexes` are those of the stored schema. Values of fields that the class does not know come
    from the JSON; without a class, all of them.
    """

    def __init__(
        self, definition: Definition[Any] | None, indexes: Iterable[Index], keys: TableKeys
    ) -> None:
        fields = () if definition is None else definition.fields.values()
        own = {field.stored: field for field in fields}
        self._known: list[tuple[str, Callable[[Any], bytes], bytes, bool]] = []
        self._foreign: list[tuple[Index, bytes]] = []
        for index in indexes:
            field, prefix = own.get(index.field), keys.index(index.field)
            if field is None or field.kind is None or field.kind.name != index.kind:
                self._foreign.append((index, prefix))
            else:
                self._known.append((field.name, field.entry_encoder(), prefix, index.unique))

    def of(self, key: bytes, row: Table | None, text: bytes) -> dict[bytes, bool]:
        """Return the entries of a row. `key` is the encoded primary key."""
        entries = {}
        for name, entry, prefix, is_unique in self._known:
            value = getattr(row, name)
            # Any number of rows can have None in a unique field.
            unique = is_unique and value is not None
            entries[prefix + entry(value) + (b"" if unique else key)] = unique
        if self._foreign:
            fields = _FIELDS.decode(text)
            for index, prefix in self._foreign:
                kind, raw = KEY_ENCODINGS[index.kind], fields.get(index.field)
                builtin = index.default if raw is None else msgspec.json.decode(raw)
                value = msgspec.convert(builtin, kind.type | None)
                unique = index.unique and value is not None
                entries[prefix + kind.entry(value) + (b"" if unique else key)] = unique
        return entries


def encoded(definition: Definition[Any], field: FieldInfo, value: Any) -> bytes:  # noqa: ANN401
    """Encode a value of a primary key. Raises `Invalid` if it is not one of the field's type."""
    return field.kind.encode(field.plain(converted(definition, field, value)))  # type: ignore[union-attr]


def converted(definition: Definition[Any], field: FieldInfo, value: Any) -> Any:  # noqa: ANN401
    """Convert a value to a field's type. Raises `Invalid` if it does not fit."""
    try:
        return msgspec.convert(value, field.type)
    except msgspec.ValidationError as error:
        # The value itself can be a secret.
        title = f"{definition.row_type.__name__}.{field.name}"
        raise Invalid(f"the value for {title} is wrong: {error}", field=field.name) from error


def _has_non_finite(value: Any) -> bool:  # noqa: ANN401 - what msgspec makes of a row
    if isinstance(value, dict):
        return any(map(_has_non_finite, value.values()))
    if isinstance(value, list | tuple):
        return any(map(_has_non_finite, value))
    return isinstance(value, float) and not math.isfinite(value)


class FieldCipher:
    """Encrypts fields with the database's secrets, bound to the row's primary key."""

    def __init__(self, secrets: Sequence[str | bytes] = ()) -> None:
        """Raise `Invalid` if a secret is too short."""
        self._encryption = encryption.Encryption(secrets, "decube.db")

    def encrypt(self, value: bytes, field: str, key: bytes) -> str:
        """Encrypt the value of a field, such as `default/user/token`, in the row with a key."""
        try:
            return self._encryption.encrypt(value, field, key)
        except UnknownSecret as error:
            raise SecretNeeded(
                f"{field} is encrypted: open the database with secrets=[...]"
            ) from error

    def decrypt(self, stored: object, field: str, key: bytes) -> bytes:
        """Decrypt the value of a field. Raises `SecretNeeded` and `UnreadableRow`."""
        try:
            return self._encryption.decrypt(stored, field, key)
        except UnknownSecret as error:
            raise SecretNeeded(f"{error.message}: add it to secrets=[...]") from error
        except UnreadableValue as error:
            raise UnreadableRow(error.message) from error
