"""Detects unreadable objects: stored values that are not a valid object of their kind.

Another client of the store wrote them, or they are Secrets under an unknown encryption key. Every
value is checked when it is read, so controllers, admission and clients only see well-typed objects.
An unreadable object is omitted from lists and can be deleted, but it still exists: no controller
may treat it as absent.
"""

from __future__ import annotations

import re
from functools import cache
from typing import TYPE_CHECKING, Any, Final

import msgspec

from decube.kit.errors import Corrupt
from decube.kit.text import escape_bytes
from decube.kube.errors import StatusError
from decube.kube.kinds import CLUSTER_ROLES, ResourceKind, built_in_kinds
from decube.kube.schema.stored_types import msgspec_type_for_struct
from decube.kube.schema.types import META, go_struct_name_of_kind
from decube.registry.storage import containerless_pods

if TYPE_CHECKING:
    from decube.store.types import KeyValue

REMEDY: Final = "delete it with kubectl, or restore it"
_ENCRYPTED_PREFIX: Final = b'{"encrypted":'
_REASON_LENGTH_MAX: Final = 200
_PATTERN_MISMATCH: Final = re.compile(r"Expected `str` matching regex '.*'")
_REMEMBERED_ROWS_MAX: Final = 16_000
_recently_readable: Final[set[int]] = set()
"""Hashes of checked rows: the watch cache, the owner graph and the next write see the same one."""


class _ContainerlessPodMetadata(msgspec.Struct):
    name: str
    namespace: str = ""
    labels: dict[str, str] = {}


class _ContainerlessPodSpec(msgspec.Struct, rename="camel"):
    node_name: str = ""
    containers: list[msgspec.Raw] | None = None


class _ContainerlessPod(msgspec.Struct):
    """A pod without containers and with a free-form `status`, from DeCube's non-Kubernetes API."""

    metadata: _ContainerlessPodMetadata
    spec: _ContainerlessPodSpec = msgspec.field(default_factory=_ContainerlessPodSpec)
    status: dict[str, msgspec.Raw] = {}


_RECORD_DECODER: Final = msgspec.json.Decoder(_ContainerlessPod)


def require_valid_stored_object(row: KeyValue) -> None:
    """Raise `Corrupt` if a stored value is not a valid object of its kind."""
    if reason := unreadable_reason(row):
        raise Corrupt(f"{escape_bytes(row.key)} is unreadable: {reason}", reason=reason)


def require_readable_object(kind: ResourceKind, row: KeyValue) -> KeyValue:
    """Return a stored object unchanged. Raises a 500 `StatusError` if it cannot be decoded."""
    if reason := unreadable_reason(row):
        raise StatusError("InternalError", unreadable_object_message(kind, row.key, reason))
    return row


def unreadable_object_message(kind: ResourceKind, key: bytes, reason: str) -> str:
    """Return the error message for a stored object that cannot be decoded, with the remedy."""
    return f"{resource_and_name_from_key(kind, key)} is unreadable ({reason}): {REMEDY}"


def resource_and_name_from_key(kind: ResourceKind, key: bytes) -> str:
    """Return the resource, namespace and name in a key, such as `secrets default/db`."""
    return f"{kind.group_resource} {escape_bytes(key[len(kind.key_prefix) :])}"


def unreadable_reason(row: KeyValue) -> str:
    """Return why a stored value is not a valid object, or "" if it is. Never quotes the value."""
    digest = hash((row.key, row.value))
    if digest in _recently_readable:
        return ""
    if not (reason := _find_unreadable_reason(row)):
        if len(_recently_readable) >= _REMEMBERED_ROWS_MAX:
            _recently_readable.clear()
        _recently_readable.add(digest)
    return reason


def _find_unreadable_reason(row: KeyValue) -> str:
    if row.value.startswith(_ENCRYPTED_PREFIX):
        return "it cannot be decrypted with the keys of this cluster"
    try:
        if not row.value.isascii():
            row.value.decode()  # the decoder does not check the fields that it skips
        return _malformed_object_reason(row)
    except msgspec.ValidationError as error:
        return _PATTERN_MISMATCH.sub("malformed value", str(error))[:_REASON_LENGTH_MAX]
    except msgspec.DecodeError, UnicodeDecodeError, RecursionError:
        return "it is not JSON"


def _malformed_object_reason(row: KeyValue) -> str:
    is_pod = row.key.startswith(containerless_pods.POD_KEY_PREFIX_BYTES)
    *prefix_segments, path = row.key.split(b"/", 3 if is_pod else 5)
    if is_pod and not row.value.startswith(containerless_pods.POD_JSON_PREFIX):
        record = _RECORD_DECODER.decode(row.value)
        if not record.spec.containers:
            return _name_and_storage_key_mismatch_reason(record.metadata, path)
    kind = _built_in_kinds_by_storage_prefix().get(b"/".join(prefix_segments))
    item = _type_checking_decoder_for_kind(kind).decode(row.value)
    metadata = item.metadata
    if metadata is None:
        return "it has no metadata"
    if is_pod and not item.spec.containers:
        return "it has no containers"
    lacks_grace_period = metadata.deletionTimestamp and metadata.deletionGracePeriodSeconds is None
    # The REST API deletes roles and bindings without one.
    if lacks_grace_period and (kind is None or kind.group != CLUSTER_ROLES.group):
        return "it has a deletionTimestamp without deletionGracePeriodSeconds"
    return _name_and_storage_key_mismatch_reason(metadata, path) or (
        "" if metadata.uid else "it has no uid"
    )


def _name_and_storage_key_mismatch_reason(metadata: Any, path: bytes) -> str:  # noqa: ANN401 - a generated type
    name = f"{metadata.namespace}/{metadata.name}" if metadata.namespace else metadata.name
    return "" if name and name.encode() == path else "its name or namespace differs from its key"


@cache
def _built_in_kinds_by_storage_prefix() -> dict[bytes, ResourceKind]:
    """Return the storage version of each built-in kind, by key prefix."""
    return {kind.key_prefix.encode().rstrip(b"/"): kind for kind in reversed(built_in_kinds())}


@cache
def _type_checking_decoder_for_kind(kind: ResourceKind | None) -> msgspec.json.Decoder[Any]:
    """Return a JSON decoder that checks a kind's field types; only `metadata` for custom kinds."""
    if kind is None:
        custom = msgspec.defstruct("Custom", [("metadata", msgspec_type_for_struct(META), None)])
        return msgspec.json.Decoder(custom)
    return msgspec.json.Decoder(
        msgspec_type_for_struct(go_struct_name_of_kind(kind.api_version, kind.kind))
    )
