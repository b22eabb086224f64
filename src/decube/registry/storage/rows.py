"""Encodes objects as JSON for the key-value store and decodes them. A row is one stored object.

The `resourceVersion` is not stored: it is the row's revision. A response is the stored JSON with
that field spliced in, so listing thousands of objects decodes none of them.

    stored    {"kind":"Pod","apiVersion":"v1","metadata":{"name":"a"}, ...}
    response  {"kind":"Pod","apiVersion":"v1","metadata":{"resourceVersion":"7","name":"a"}, ...}
"""

from __future__ import annotations

from dataclasses import replace
from functools import lru_cache
from typing import TYPE_CHECKING, Any, Final, cast

import msgspec

from decube.kube.errors import StatusError, already_exists, not_found
from decube.kube.kinds import CLUSTER_ROLES, EVENTS, HORIZONTAL_POD_AUTOSCALERS
from decube.kube.metadata import is_terminating
from decube.kube.pods import has_no_containers
from decube.registry.custom.compiled_schema import get_compiled_schema
from decube.registry.custom.schema.structural import prune_and_default_stored_object
from decube.registry.storage import containerless_pods, versions
from decube.registry.storage.stored_versions import require_defined_version
from decube.registry.storage.unreadable import require_readable_object, unreadable_reason
from decube.store.types import KeyRange, KeyValue, RangeRequest

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.kube.api import Pod
    from decube.kube.custom_types import CustomResourceVersion
    from decube.kube.kinds import ResourceKind
    from decube.kube.metadata import AnyObject, Object
    from decube.registry.custom.schema.structural import StructuralSchema
    from decube.store.protocol import Store

_KINDS_MAX: Final = 1024
_BYTES_MAX: Final = 1536 * 1024
_UPDATE_TIMESTAMP: Final = "updateTimestamp"
_ENCODER: Final = msgspec.json.Encoder()
_SORTING_ENCODER: Final = msgspec.json.Encoder(order="sorted")
_DECODER: Final = msgspec.json.Decoder()
_CHECKED_OBJECTS_MAX: Final = 170_000
"""About 70 bytes each. A list of more custom resources decodes all of them."""
_is_served_as_stored: Final[dict[int, bool]] = {}
"""By the hash of a schema and a stored custom resource."""


@lru_cache(_KINDS_MAX)
def type_meta_json_prefix(kind: ResourceKind) -> bytes:
    """Return the bytes with which every stored object of a kind begins."""
    names = _ENCODER.encode({"kind": kind.kind, "apiVersion": kind.api_version})
    return names[:-1] + b',"metadata":{'


@lru_cache(_KINDS_MAX)
def kind_in_storage_version(kind: ResourceKind) -> ResourceKind:
    """Return a custom kind in its storage version, which need not be served."""
    version = "" if kind.custom is None else kind.custom.storage_version
    return kind if version in ("", kind.version) else replace(kind, version=version)


def encode_for_storage(kind: ResourceKind, item: AnyObject, old: Object | None = None) -> bytes:
    """Encode an object as JSON in its storage version.

    For an `autoscaling/v1` HorizontalPodAutoscaler, the `v2`-only fields are kept from `old`.
    """
    item = cast("Object", item)
    if kind.group == versions.EVENTS_GROUP:
        kind, item = EVENTS, versions.events_v1_event_to_core(item)
    if versions.is_autoscaling_v1_hpa(kind):
        kind = HORIZONTAL_POD_AUTOSCALERS
        item = versions.autoscaler_v1_to_v2(item, old)
    if kind.custom is not None and not kind.has_conversion_webhook:
        kind = kind_in_storage_version(kind)
    metadata = {**item["metadata"]}
    metadata.pop("resourceVersion", None)
    head = {"kind": kind.kind, "apiVersion": kind.api_version, "metadata": metadata}
    return _ENCODER.encode({**head, **item, **head})  # first its order, then its values


def encode_update_for_storage(
    kind: ResourceKind, item: Object, row: KeyValue, now: str = ""
) -> bytes:
    """Encode an updated object as JSON for storage; `row` is its currently stored version."""
    if kind.key_prefix == containerless_pods.POD_KEY_PREFIX and has_no_containers(
        cast("Pod", item)
    ):
        return containerless_pods.encode_containerless_pod(item, row.value, now)
    if versions.is_autoscaling_v1_hpa(kind):
        return encode_for_storage(kind, item, msgspec.json.decode(row.value))
    return encode_for_storage(kind, item)


def require_size_within_limit(value: bytes) -> bytes:
    """Return an encoded object unchanged. Raises `StatusError` if it exceeds the size limit."""
    if len(value) > _BYTES_MAX:
        raise StatusError(
            "RequestEntityTooLarge",
            f"the object has {len(value)} bytes, at most {_BYTES_MAX} are allowed",
        )
    return value


def encode_within_size_limit(
    encode: Callable[[Object], bytes], item: Object, *, is_applied: bool
) -> bytes:
    """Encode an object, and drop its `managedFields` if it is too large. Raises `StatusError`.

    They can double its size. As in Kubernetes, only a server-side apply insists on them.
    """
    value = encode(item)
    if len(value) > _BYTES_MAX and not is_applied and item["metadata"].pop("managedFields", None):
        value = encode(item)
    return require_size_within_limit(value)


def is_encoded_in_api_version(kind: ResourceKind, value: bytes) -> bool:
    """Return whether an encoded object has the `apiVersion` of a kind."""
    return value.startswith(type_meta_json_prefix(kind))


def stored_object_to_response_json(kind: ResourceKind, value: bytes, revision: int) -> bytes:
    """Return a stored object as JSON with its `resourceVersion`, usually without decoding it."""
    prefix = type_meta_json_prefix(kind)
    if value.startswith(prefix) and (
        kind.custom is None or _can_serve_without_defaulting(kind.custom, value)
    ):
        return b'%b"resourceVersion":"%d",%b' % (prefix, revision, value[len(prefix) :])
    return _ENCODER.encode(decode_stored_object(kind, value, revision))


def without_update_timestamp(kind: ResourceKind, sent: Object) -> Object:
    """Return a client's object without the field that roles have in backups before 0.9.0."""
    metadata = sent.get("metadata")
    if kind.group != CLUSTER_ROLES.group or not isinstance(metadata, dict):
        return sent
    kept = {name: value for name, value in metadata.items() if name != _UPDATE_TIMESTAMP}
    return {**sent, "metadata": kept}


def decode_stored_object[ObjectT = Any](
    kind: ResourceKind[ObjectT],
    value: bytes,
    revision: int,
    decoder: msgspec.json.Decoder[Any] = _DECODER,
) -> ObjectT:
    """Decode a stored object and set its `resourceVersion`. A `decoder` may skip fields."""
    item: Object = decoder.decode(value)
    if kind.group == versions.EVENTS_GROUP:
        item = versions.core_event_to_events_v1(item)
    if versions.is_autoscaling_v1_hpa(kind):
        item = versions.autoscaler_v2_to_v1(item)
    if kind.custom is not None:
        schema = _schema_for_reads(kind.custom, item.get("apiVersion", ""))
        if schema.has_defaults or _schema_of(kind.custom).has_defaults:
            item = prune_and_default_stored_object(item, schema)
    item["kind"], item["apiVersion"] = kind.kind, kind.api_version
    item["metadata"]["resourceVersion"] = str(revision)
    if kind.key_prefix == containerless_pods.POD_KEY_PREFIX:
        containerless_pods.fill_containerless_pod_defaults(item)
    elif kind.group == CLUSTER_ROLES.group:
        _convert_rest_api_metadata(item["metadata"])
    return cast("ObjectT", item)


def _convert_rest_api_metadata(metadata: Object) -> None:
    """Give Kubernetes' fields to a role or binding that DeCube's REST API may have written."""
    metadata.pop(_UPDATE_TIMESTAMP, None)
    if "deletionTimestamp" in metadata:
        metadata.setdefault("deletionGracePeriodSeconds", 0)


def without_dropped_fields(kind: ResourceKind, item: Object) -> Object:
    """Return a decoded object without the fields that its CRD has dropped since it was stored.

    To keep reads cheap, `decode_stored_object` prunes only while it applies defaults.
    """
    if kind.custom is None or _schema_of(kind.custom).has_defaults:
        return item
    return prune_and_default_stored_object(item, _schema_of(kind.custom))


def with_defaults_of_reads(kind: ResourceKind, item: Object) -> Object:
    """Return a just written object with the defaults that a read of it would add.

    They are those of a CRD's storage version, and a `status` that the write has dropped.
    """
    if kind.custom is None:
        return item
    schema = _schema_for_reads(kind.custom, f"{kind.group}/{kind.custom.storage_version}")
    if schema is _schema_of(kind.custom):
        lacks_defaults = "status" not in item and "status" in schema.properties_with_defaults
    else:
        lacks_defaults = schema.has_defaults
    return prune_and_default_stored_object(item, schema) if lacks_defaults else item


def _schema_for_reads(custom: CustomResourceVersion, stored_api_version: str) -> StructuralSchema:
    """Return the requested version's schema, with the defaults of the version of a stored object.

    With a conversion webhook, the fields of two versions do not correspond.
    """
    stored = custom.all_versions.get(stored_api_version, custom)
    if custom.conversion is not None or stored.schema_digest == custom.schema_digest:
        return _schema_of(custom)
    return get_compiled_schema(custom).with_defaults_of_version(stored)


def _schema_of(custom: CustomResourceVersion) -> StructuralSchema:
    return get_compiled_schema(custom).structural_schema


def _can_serve_without_defaulting(custom: CustomResourceVersion, value: bytes) -> bool:
    """Return whether a stored custom resource already has all of its CRD's current defaults."""
    schema = _schema_of(custom)
    if not schema.has_defaults:
        return True
    if (digest := hash((custom.schema_digest, value))) not in _is_served_as_stored:
        if len(_is_served_as_stored) >= _CHECKED_OBJECTS_MAX:
            _is_served_as_stored.clear()
        item = _DECODER.decode(value)
        served = prune_and_default_stored_object(item, schema)
        _is_served_as_stored[digest] = _SORTING_ENCODER.encode(served) == _SORTING_ENCODER.encode(
            item
        )
    return _is_served_as_stored[digest]


async def read_stored_object(
    store: Store, kind: ResourceKind, namespace: str, name: str
) -> KeyValue:
    """Read an object's key-value pair. Raises `StatusError` if it is missing or undecodable."""
    row = await read_possibly_unreadable_object(store, kind, namespace, name)
    return require_defined_version(kind, require_readable_object(kind, row))


async def read_possibly_unreadable_object(
    store: Store, kind: ResourceKind, namespace: str, name: str
) -> KeyValue:
    """Read an object's key-value pair, even if undecodable. Raises `StatusError` if missing."""
    if (row := await read_row(store, kind.key(namespace, name))) is None:
        raise not_found(kind, name)
    return row


async def read_row(store: Store, key: bytes) -> KeyValue | None:
    """Read a key-value pair; None if the key does not exist."""
    result = await store.range(RangeRequest(range=KeyRange(key)))
    return result.kvs[0] if result.kvs else None


def name_in_use_error(kind: ResourceKind, row: KeyValue) -> StatusError:
    """Return the 409 AlreadyExists error, noting if the existing object is being deleted."""
    error = already_exists(kind, kind.parse_key(row.key)[1])
    if not unreadable_reason(row) and is_terminating(_DECODER.decode(row.value)):
        return StatusError(
            error.reason, f"object is being deleted: {error.message}", **error.details
        )
    return error
