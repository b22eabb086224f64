"""Converts between stored key-value pairs and objects, and reports unreadable values."""

from __future__ import annotations

from collections import OrderedDict
from typing import TYPE_CHECKING

import msgspec
import structlog
from prometheus_client import CollectorRegistry, Counter

from decube.kit.documents.unknown_fields import keep_unknown_fields
from decube.kit.errors import Corrupt
from decube.kit.text import escape_bytes
from decube.model.metadata import NO_STORE_LEASE, NOT_STORED, Resource, ResourceVersion, StoreLease
from decube.model.names import Namespace

if TYPE_CHECKING:
    from decube.objects.kind import Kind
    from decube.store.types import KeyValue

_ENCODER = msgspec.json.Encoder()
_NEWER_RELEASE = Namespace("(needs DeCube 0.3: upgrade this server)")
"""Releases before 0.9.0 stored this in some global objects, to hide them from servers of 0.1."""
LOGGED_ROWS_REMEMBERED = 1024
PART_LENGTH_MAX = 1024
"""Longest name or namespace in a key that the API accepts for deletion."""
_log = structlog.get_logger("decube.registry")


class Codec[T: Resource]:
    """Encodes and decodes the stored objects of one kind; reports those it cannot decode."""

    def __init__(self, kind: Kind[T], unreadable: UnreadableRows) -> None:
        self._kind = kind
        self._unreadable = unreadable
        self._decoder = msgspec.json.Decoder(kind.type)
        self._head = b"{"
        if kind.api is not None:
            names = {"apiVersion": kind.api.api_version, "kind": kind.api.kind}
            self._head = _ENCODER.encode(names)[:-1] + b","

    def encode(self, obj: T) -> bytes:
        """Encode an object, without the metadata that comes from its key's revisions and lease."""
        metadata = self._kind.with_namespace(obj).metadata
        metadata = msgspec.structs.replace(
            metadata,
            resource_version=NOT_STORED,
            create_version=NOT_STORED,
            store_lease=NO_STORE_LEASE,
        )
        # `metadata` is always there, so the object's own JSON is never empty.
        return self._head + _ENCODER.encode(msgspec.structs.replace(obj, metadata=metadata))[1:]

    def encode_change(self, row: KeyValue, before: T, after: T) -> bytes:
        """Encode the update of a stored object from `before` to `after`, keeping unknown fields."""
        value, known = self.encode(after), self.encode(before)
        if row.value == known:
            return value
        stored, known_fields, fields = (
            msgspec.json.decode(encoded) for encoded in (row.value, known, value)
        )
        return _ENCODER.encode(keep_unknown_fields(stored, known_fields, fields))

    def decode(self, row: KeyValue) -> T:
        """Decode a stored object; report it and raise `Corrupt` if it is unreadable."""
        try:
            obj = self._decoder.decode(row.value)
        except ValueError as error:
            raise self._corrupt_value_error(row, str(error)) from error
        if obj.metadata.namespace == _NEWER_RELEASE:
            msgspec.structs.force_setattr(obj.metadata, "namespace", "")
        namespace, name = self._kind.identity(row.key)
        if self._kind.namespace_of is not None:
            namespace = self._kind.namespace_of(obj)
        if obj.metadata.name != name or obj.metadata.namespace != namespace:
            raise self._corrupt_value_error(
                row, f"it names itself {obj.metadata.namespace}/{obj.metadata.name}"
            )
        return stamped(
            obj,
            ResourceVersion(row.mod_revision),
            create_version=ResourceVersion(row.create_revision),
            store_lease=StoreLease(row.lease),
        )

    def decode_or_report(self, row: KeyValue) -> T | None:
        """Decode a stored object; report it and return None if it is unreadable."""
        try:
            return self.decode(row)
        except Corrupt:
            return None

    def _corrupt_value_error(self, row: KeyValue, reason: str) -> Corrupt:
        self._unreadable.report(self._kind.resource, row, reason)
        return Corrupt(
            f"stored {self._kind.title(*self._kind.identity(row.key))} is unreadable: {reason}; "
            "delete it, or repair the row",
            key=escape_bytes(row.key),
            mod_revision=row.mod_revision,
        )


def stamped[T: Resource](
    obj: T,
    resource_version: ResourceVersion,
    *,
    create_version: ResourceVersion | None = None,
    store_lease: StoreLease | None = None,
) -> T:
    """Set the resource version, create version and lease of a new object, in place."""
    set_field, metadata = msgspec.structs.force_setattr, obj.metadata
    set_field(metadata, "resource_version", resource_version)
    if create_version is not None:
        set_field(metadata, "create_version", create_version)
    if store_lease is not None:
        set_field(metadata, "store_lease", store_lease)
    return obj


class UnreadableRows:
    """Counts and logs stored values that cannot be decoded, such as those written past the API."""

    def __init__(self, metrics: CollectorRegistry | None = None) -> None:
        self._counter = Counter(
            "decube_registry_unreadable_rows",
            "Reads of stored rows that hold no readable object",
            ["resource"],
            registry=metrics or CollectorRegistry(),
        )
        self._logged: OrderedDict[tuple[bytes, int], str] = OrderedDict()

    def versions(self) -> dict[tuple[bytes, int], str]:
        """Return the resource of the values that were reported last, by their key and revision."""
        return dict(self._logged)

    def report(self, resource: str, row: KeyValue, reason: str) -> None:
        """Count an undecodable value, and log it unless this version was logged before."""
        self._counter.labels(resource).inc()
        version = (row.key, row.mod_revision)
        if version in self._logged:
            return
        self._logged[version] = resource
        if len(self._logged) > LOGGED_ROWS_REMEMBERED:
            self._logged.popitem(last=False)
        _log.error(
            "stored row is unreadable and left out",
            resource=resource,
            key=escape_bytes(row.key),
            mod_revision=row.mod_revision,
            reason=reason,
        )


def may_be_in_a_key(text: str) -> bool:
    """Return whether a name or namespace could be part of a key that any client wrote."""
    is_text = not any("\ud800" <= char <= "\udfff" for char in text)
    return is_text and 0 < len(text) <= PART_LENGTH_MAX and "\0" not in text
