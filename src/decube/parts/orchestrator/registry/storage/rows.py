"""How objects are stored: as JSON, without the facts that their key has.

The answer to a read is the stored text with the resource version added, so that a list of thousands
of objects is not decoded.

    stored    {"kind":"Pod","apiVersion":"v1","metadata":{"name":"a"}, ...}
    answered  {"kind":"Pod","apiVersion":"v1","metadata":{"resourceVersion":"7","name":"a"}, ...}
"""

from __future__ import annotations

from functools import lru_cache
from typing import TYPE_CHECKING, Any, Final, cast

import msgspec

from decube.parts.orchestrator.model.errors import StatusError, not_found
from decube.parts.orchestrator.model.kinds import ObjectT, kind_of
from decube.parts.orchestrator.model.pods import is_record
from decube.parts.orchestrator.model.schema.decoder import UnknownFields
from decube.parts.orchestrator.registry.custom.compiled_schema import compiled_schema
from decube.parts.orchestrator.registry.storage import records, versions
from decube.parts.orchestrator.registry.storage.unreadable import require_readable
from decube.store.types import KeyRange, RangeRequest

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.kinds import ResourceKind
    from decube.parts.orchestrator.model.metadata import Object
    from decube.store.protocol import Store
    from decube.store.types import KeyValue

_KINDS_MAX: Final = 1024
_BYTES_MAX: Final = 1536 * 1024
_ENCODER: Final = msgspec.json.Encoder()
_DECODER: Final = msgspec.json.Decoder()


@lru_cache(_KINDS_MAX)
def _head(kind: ResourceKind) -> bytes:
    """Return how each stored object of a kind begins."""
    names = _ENCODER.encode({"kind": kind.kind, "apiVersion": kind.api_version})
    return names[:-1] + b',"metadata":{'


def encode(kind: ResourceKind, item: Object, before: Object | None = None) -> bytes:
    """Return the value of an object's row. `before` is what it had, for versions without all."""
    if kind.group == versions.EVENTS_GROUP:
        kind, item = kind_of("v1", "Event"), versions.event_to_core(item)
    if versions.is_v1_autoscaler(kind):
        kind = kind_of("autoscaling/v2", kind.kind)
        item = versions.autoscaler_from_v1(item, before)
    metadata = {**item["metadata"]}
    metadata.pop("resourceVersion", None)
    rest = {
        name: value
        for name, value in item.items()
        if name not in ("kind", "apiVersion", "metadata")
    }
    tail = b"," + _ENCODER.encode(rest)[1:] if rest else b"}"
    return _head(kind) + _ENCODER.encode(metadata)[1:] + tail


def encode_change(kind: ResourceKind, item: Object, row: KeyValue, now: str = "") -> bytes:
    """Return the new value of an object's row, which was written before."""
    if kind.key_prefix == records.ROOT and is_record(item):
        return records.encode_record(item, row.value, now)
    if versions.is_v1_autoscaler(kind):
        return encode(kind, item, msgspec.json.decode(row.value))
    return encode(kind, item)


def limited(value: bytes) -> bytes:
    """Return the value of a row if it is not too large. Raises `StatusError`."""
    if len(value) > _BYTES_MAX:
        raise StatusError(
            "RequestEntityTooLarge",
            f"the object has {len(value)} bytes, at most {_BYTES_MAX} are allowed",
        )
    return value


def is_in_version(kind: ResourceKind, value: bytes) -> bool:
    """Return whether an object is stored in the version of a kind."""
    return value.startswith(_head(kind))


def response_json(kind: ResourceKind, value: bytes, revision: int) -> bytes:
    """Return the JSON of a stored object with its resource version."""
    head = _head(kind)
    if value.startswith(head) and not _has_defaults(kind):
        return b'%b"resourceVersion":"%d",%b' % (head, revision, value[len(head) :])
    return _ENCODER.encode(decode(kind, value, revision))


def decode(
    kind: ResourceKind[ObjectT],
    value: bytes,
    revision: int,
    decoder: msgspec.json.Decoder[Any] = _DECODER,
) -> ObjectT:
    """Return a stored object with its resource version. A `decoder` can leave out fields."""
    item: Object = decoder.decode(value)
    if kind.group == versions.EVENTS_GROUP:
        item = versions.event_from_core(item)
    if versions.is_v1_autoscaler(kind):
        item = versions.autoscaler_to_v1(item)
    if kind.custom is not None and _has_defaults(kind):
        item = compiled_schema(kind.custom).prune_and_default(item, UnknownFields())
    item["kind"], item["apiVersion"] = kind.kind, kind.api_version
    item["metadata"]["resourceVersion"] = str(revision)
    if kind.key_prefix == records.ROOT:
        records.show(item)
    return cast("ObjectT", item)


def _has_defaults(kind: ResourceKind) -> bool:
    """Return whether a stored object can lack what its definition has got since."""
    return kind.custom is not None and compiled_schema(kind.custom).root.has_defaults


async def read_row(store: Store, kind: ResourceKind, namespace: str, name: str) -> KeyValue:
    """Read the row of an object. Raises `StatusError`, also for an unreadable one."""
    return require_readable(kind, await read_unchecked_row(store, kind, namespace, name))


async def read_unchecked_row(
    store: Store, kind: ResourceKind, namespace: str, name: str
) -> KeyValue:
    """Read a row that can be unreadable. Raises `StatusError`."""
    found = await store.range(RangeRequest(range=KeyRange(kind.key(namespace, name))))
    if not found.kvs:
        raise not_found(kind, name)
    return found.kvs[0]
