"""Decides which objects were written before the rules changed, and records what was migrated.

Release 039e062e changed the rules, and recorded nothing. But its leader created the default
FlowSchemas at its first start, so their age tells whether and since when it ran on a store.
"""

from __future__ import annotations

from contextlib import suppress
from datetime import datetime, timedelta
from typing import TYPE_CHECKING, Final

import msgspec

from decube.kube.flow_control import AUTO_UPDATE
from decube.kube.metadata import (
    CONTROLLER_FIELD_MANAGER,
    annotations_of,
    metadata_of,
    with_annotations,
)
from decube.model.timestamps import rfc3339
from decube.registry.upgrade_marks import RECORD

if TYPE_CHECKING:
    from collections.abc import Iterable

    from decube.kube.api import FlowSchema, ManagedFieldsEntry, Namespace
    from decube.kube.metadata import AnyObject

_CONTROLLERS: Final = (CONTROLLER_FIELD_MANAGER, "clusterrole-aggregation-controller")


class MigrationRecord(msgspec.Struct, frozen=True, rename="camel", omit_defaults=True):
    """Since when a store has the new rules, and the names of the migrations that are complete.

    With `is_direct`, no release has applied the new rules without migrating. Otherwise users may
    rely on them already. `failed` has the keys of the objects that such a migration has left.
    """

    new_rules_since: str
    is_direct: bool
    done: tuple[str, ...] = ()
    failed: dict[str, list[str]] = {}

    def is_old(self, obj: AnyObject) -> bool:
        """Return whether an object predates the new rules, and no user has changed it since."""
        times = (entry.get("time") for entry in user_writes(obj) if _is_beyond_metadata(entry))
        created = metadata_of(obj).get("creationTimestamp")
        return all((time or "") < self.new_rules_since for time in (created, *times))


def user_writes(obj: AnyObject) -> list[ManagedFieldsEntry]:
    """Return the `managedFields` of an object, without those of controllers and subresources."""
    return [
        entry
        for entry in metadata_of(obj).get("managedFields") or ()
        if not entry.get("subresource") and entry.get("manager") not in _CONTROLLERS
    ]


def _is_beyond_metadata(entry: ManagedFieldsEntry) -> bool:
    return bool(entry.get("fieldsV1", {}).keys() - {"f:metadata"})


def read_record(namespace: Namespace) -> MigrationRecord | None:
    """Return the record in `RECORD_NAMESPACE`; None if it has none, or a damaged one."""
    with suppress(msgspec.DecodeError):
        return msgspec.json.decode(annotations_of(namespace).get(RECORD, ""), type=MigrationRecord)
    return None


def with_record(namespace: Namespace, record: MigrationRecord) -> Namespace:
    """Return `RECORD_NAMESPACE` with a record."""
    return with_annotations(namespace, {RECORD: msgspec.json.encode(record).decode()})


def infer_record(flow_schemas: Iterable[FlowSchema], now: datetime) -> MigrationRecord:
    """Return the first record of a store."""
    # Copies of another cluster's defaults have come through the API, and so have a field manager.
    first_starts = [
        metadata_of(schema).get("creationTimestamp") or ""
        for schema in flow_schemas
        if AUTO_UPDATE in annotations_of(schema)
        and not any(map(_is_beyond_metadata, user_writes(schema)))
    ]
    if first_starts:
        return MigrationRecord(min(first_starts), is_direct=False)
    # Timestamps have whole seconds, and the old release may have written in this one.
    return MigrationRecord(rfc3339(now + timedelta(seconds=1)), is_direct=True)
