"""Converts between rows of the store and objects."""

from __future__ import annotations

from typing import TYPE_CHECKING, Generic

import msgspec

from decube.kit.errors import Corrupt
from decube.kit.text import escaped
from decube.model.metadata import NO_STORE_LEASE, NOT_STORED, ResourceVersion, StoreLease
from decube.objects.kind import T
from decube.objects.unknown_fields import keep_unknown

if TYPE_CHECKING:
    from decube.objects.kind import Kind
    from decube.objects.unreadable import UnreadableRows
    from decube.store.types import KeyValue

_ENCODER = msgspec.json.Encoder()


class Codec(Generic[T]):
    """Reads and writes the rows of one kind; reports those it cannot read."""

    def __init__(self, kind: Kind[T], unreadable: UnreadableRows) -> None:
        self._kind = kind
        self._unreadable = unreadable
        self._decoder = msgspec.json.Decoder(kind.type)
        self._head = b"{"
        if kind.api is not None:
            names = {"apiVersion": kind.api.api_version, "kind": kind.api.kind}
            self._head = _ENCODER.encode(names)[:-1] + b","

    def encode(self, item: T) -> bytes:
        """Return the row's value: the object without the facts that its key has."""
        metadata = msgspec.structs.replace(
            item.metadata,
            resource_version=NOT_STORED,
            create_version=NOT_STORED,
            store_lease=NO_STORE_LEASE,
        )
        # `metadata` is always there, so the object's own JSON is never empty.
        return self._head + _ENCODER.encode(msgspec.structs.replace(item, metadata=metadata))[1:]

    def encode_change(self, row: KeyValue, before: T, after: T) -> bytes:
        """Return the new value of a row that was read as `before`, with its unknown fields."""
        value, known = self.encode(after), self.encode(before)
        if row.value == known:
            return value
        stored, known_fields, fields = (
            msgspec.json.decode(each) for each in (row.value, known, value)
        )
        return _ENCODER.encode(keep_unknown(stored, known_fields, fields))

    def decode(self, row: KeyValue) -> T:
        """Read a row; raise `Corrupt`, and report the row, when it holds no such object."""
        try:
            item = self._decoder.decode(row.value)
        except (msgspec.DecodeError, UnicodeDecodeError) as error:
            raise self._corrupt(row, str(error)) from error
        namespace, name = self._kind.identity(row.key)
        if item.metadata.name != name or item.metadata.namespace != namespace:
            raise self._corrupt(
                row, f"it names itself {item.metadata.namespace}/{item.metadata.name}"
            )
        return stamped(
            item,
            ResourceVersion(row.mod_revision),
            create_version=ResourceVersion(row.create_revision),
            store_lease=StoreLease(row.lease),
        )

    def decode_or_report(self, row: KeyValue) -> T | None:
        """Read a row; None, after reporting it, when it holds no such object."""
        try:
            return self.decode(row)
        except Corrupt:
            return None

    def _corrupt(self, row: KeyValue, reason: str) -> Corrupt:
        self._unreadable.report(self._kind.resource, row, reason)
        return Corrupt(
            f"stored {self._kind.title(*self._kind.identity(row.key))} is unreadable: {reason}; "
            "delete it, or repair the row",
            key=escaped(row.key),
            mod_revision=row.mod_revision,
        )


def stamped(
    item: T,
    resource_version: ResourceVersion,
    *,
    create_version: ResourceVersion | None = None,
    store_lease: StoreLease | None = None,
) -> T:
    """Set the facts that the key has on an object that is not shared yet; None changes nothing."""
    set_field, metadata = msgspec.structs.force_setattr, item.metadata
    set_field(metadata, "resource_version", resource_version)
    if create_version is not None:
        set_field(metadata, "create_version", create_version)
    if store_lease is not None:
        set_field(metadata, "store_lease", store_lease)
    return item
