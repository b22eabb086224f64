"""Infers the field manager and the time of a write from `managedFields`: the store records neither.

A write that only removes fields leaves no trace there, and neither does a deletion or a binding.
These get no manager, rather than that of an earlier write.
"""

from __future__ import annotations

from datetime import datetime, timedelta
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.kube.metadata import is_terminating
from decube.model.timestamps import rfc3339
from decube.registry.field_manager import merge_schema_of_kind
from decube.registry.patches.managed.entries import index_managed_fields_by_manager
from decube.registry.patches.managed.field_sets import difference
from decube.registry.patches.managed.typed_values import diff_fields, without_unmanaged_fields

if TYPE_CHECKING:
    from decube.kube.kinds import ResourceKind
    from decube.kube.metadata import Object
    from decube.registry.patches.managed.entries import ManagedEntry, Managers


class FieldManagerAndTime(NamedTuple):
    """The field manager and the time of a write, each "" if it is not known."""

    manager: str = ""
    time: str = ""


_UNKNOWN: Final = FieldManagerAndTime()


def infer_field_manager_and_time_of_write(
    kind: ResourceKind, before: Object | None, after: Object | None
) -> FieldManagerAndTime:
    """Infer the field manager and the time of a write from the object before and after it.

    Without `before`, uses the latest `managedFields` entry that is not for `status`.
    """
    if after is None:
        return _UNKNOWN
    managers = _managed_fields_by_manager(after)
    if before is None:
        entries = [entry for entry in managers.values() if entry.get("subresource") != "status"]
        created = after["metadata"].get("creationTimestamp") or ""
        return (
            _latest_field_manager_and_time(entries)
            if entries
            else FieldManagerAndTime(time=created)
        )
    if is_terminating(after) and not is_terminating(before):
        return FieldManagerAndTime(time=_time_of_deletion_request(after["metadata"]))
    earlier = _managed_fields_by_manager(before)
    renewed = [
        entry
        for name, entry in managers.items()
        if name not in earlier or entry.get("time") != earlier[name].get("time")
    ]
    return _latest_field_manager_and_time(
        renewed or _managers_of_changed_fields(kind, before, after, managers)
    )


def _managers_of_changed_fields(
    kind: ResourceKind, before: Object, after: Object, managers: Managers
) -> list[ManagedEntry]:
    """Return the `managedFields` entries that own any of the fields changed by an update.

    This identifies a manager that wrote twice within a second, whose timestamp is unchanged.
    """
    written = diff_fields(
        without_unmanaged_fields(before),
        without_unmanaged_fields(after),
        merge_schema_of_kind(kind).shape,
    ).added_or_modified
    # The scheduler changes the status of pods without taking its fields.
    if kind.group_resource == "pods":
        written.pop("f:status", None)
    return [
        entry for entry in managers.values() if difference(written, entry["fieldsV1"]) != written
    ]


def _managed_fields_by_manager(obj: Object) -> Managers:
    try:
        return index_managed_fields_by_manager(obj["metadata"].get("managedFields"))
    except ValueError:
        return {}


def _latest_field_manager_and_time(entries: list[ManagedEntry]) -> FieldManagerAndTime:
    entry = max(entries, key=lambda entry: entry.get("time") or "", default={})
    return FieldManagerAndTime(entry.get("manager", ""), entry.get("time") or "")


def _time_of_deletion_request(metadata: Object) -> str:
    try:
        grace = timedelta(seconds=metadata.get("deletionGracePeriodSeconds") or 0)
        return rfc3339(datetime.fromisoformat(metadata["deletionTimestamp"]) - grace)
    except ValueError, OverflowError:
        return ""
