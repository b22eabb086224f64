"""Detects rows that hold no object of their kind: unreadable rows.

Another client of the store wrote them, or they are Secrets of an unknown encryption key. Every row
is checked where it enters the orchestrator, so controllers, admission and clients only get objects
with the right types. An unreadable row is left out of lists and can be deleted, but it still
exists: no controller may treat it as absent.
"""

from __future__ import annotations

import re
from functools import cache
from typing import TYPE_CHECKING, Any, Final

import msgspec

from decube.kit.errors import Corrupt
from decube.kit.escaping import escaped
from decube.parts.orchestrator.model.errors import StatusError
from decube.parts.orchestrator.model.kinds import built_in_kinds
from decube.parts.orchestrator.model.schema.stored_types import stored_type
from decube.parts.orchestrator.model.schema.types import META, type_of
from decube.parts.orchestrator.registry.storage import records

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.kinds import ResourceKind
    from decube.store.types import KeyValue

REMEDY: Final = "delete it with kubectl, or restore it"
_PODS: Final = records.ROOT.encode()
_ENCRYPTED: Final = b'{"encrypted":'
_REASON_LENGTH_MAX: Final = 200
_PATTERN_MISMATCH: Final = re.compile(r"Expected `str` matching regex '.*'")


class _RecordMetadata(msgspec.Struct):
    name: str
    namespace: str = ""
    labels: dict[str, str] = {}


class _RecordSpec(msgspec.Struct, rename="camel"):
    node_name: str = ""
    containers: list[msgspec.Raw] | None = None


class _Record(msgspec.Struct):
    """A pod of the flat API, whose status is not that of Kubernetes."""

    metadata: _RecordMetadata
    spec: _RecordSpec = msgspec.field(default_factory=_RecordSpec)
    status: dict[str, msgspec.Raw] = {}


_RECORD_DECODER: Final = msgspec.json.Decoder(_Record)


def check_row(row: KeyValue) -> None:
    """Raise `Corrupt` for an unreadable row."""
    if reason := unreadable_reason(row):
        raise Corrupt(f"{escaped(row.key)} is unreadable: {reason}", reason=reason)


def require_readable(kind: ResourceKind, row: KeyValue) -> KeyValue:
    """Return a row that a request needs. Raises `StatusError` if it is unreadable."""
    if reason := unreadable_reason(row):
        raise StatusError("InternalError", unreadable_message(kind, row.key, reason))
    return row


def unreadable_message(kind: ResourceKind, key: bytes, reason: str) -> str:
    """Return the message about an unreadable row."""
    return f"{object_name(kind, key)} is unreadable ({reason}): {REMEDY}"


def object_name(kind: ResourceKind, key: bytes) -> str:
    """Return the resource, namespace and name in a key, such as `secrets default/db`."""
    return f"{kind.group_resource} {escaped(key[len(kind.key_prefix) :])}"


def unreadable_reason(row: KeyValue) -> str:
    """Return why a row is unreadable, or "". The text contains no value of the row."""
    if row.value.startswith(_ENCRYPTED):
        return "it cannot be decrypted with the keys of this cluster"
    try:
        if not row.value.isascii():
            row.value.decode()  # the decoder does not check the fields that it skips
        return _check(row)
    except msgspec.ValidationError as error:
        return _PATTERN_MISMATCH.sub("malformed value", str(error))[:_REASON_LENGTH_MAX]
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError):
        return "it is not JSON"


def _check(row: KeyValue) -> str:
    is_pod = row.key.startswith(_PODS)
    *root, path = row.key.split(b"/", 3 if is_pod else 5)
    if is_pod and not row.value.startswith(records.HEAD):
        record = _RECORD_DECODER.decode(row.value)
        if not record.spec.containers:
            return _check_name(record.metadata, path)
    item = _decoder(_stored_kinds().get(b"/".join(root))).decode(row.value)
    metadata = item.metadata
    if metadata is None:
        return "it has no metadata"
    if is_pod and not item.spec.containers:
        return "it has no containers"
    if metadata.deletionTimestamp and metadata.deletionGracePeriodSeconds is None:
        return "it has a deletionTimestamp without deletionGracePeriodSeconds"
    return _check_name(metadata, path) or ("" if metadata.uid else "it has no uid")


def _check_name(metadata: Any, path: bytes) -> str:  # noqa: ANN401 - a generated type
    name = f"{metadata.namespace}/{metadata.name}" if metadata.namespace else metadata.name
    return "" if name and name.encode() == path else "its name or namespace differs from its key"


@cache
def _stored_kinds() -> dict[bytes, ResourceKind]:
    """Return the built-in kinds by root. Objects are stored in the first version."""
    return {kind.key_prefix.encode().rstrip(b"/"): kind for kind in reversed(built_in_kinds())}


@cache
def _decoder(kind: ResourceKind | None) -> msgspec.json.Decoder[Any]:
    """Return the decoder of a built-in kind, or that for the metadata of custom kinds."""
    if kind is None:
        custom = msgspec.defstruct("Custom", [("metadata", stored_type(META), None)])
        return msgspec.json.Decoder(custom)
    return msgspec.json.Decoder(stored_type(type_of(kind.api_version, kind.kind)))
