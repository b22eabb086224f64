"""The entries of `metadata.managedFields`, and how a create, update or patch changes them.

The writer takes ownership of the fields that it adds or modifies, and all other managers lose them.
An object without `managedFields` stays untracked until its first apply.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

import msgspec

from decube.registry.patches.managed.field_sets import (
    FieldSet,
    difference,
    normalize_fields_v1,
    recursive_difference,
    union,
    union_all,
)
from decube.registry.patches.managed.typed_values import (
    diff_fields,
    sorted_field_set,
    without_unmanaged_fields,
)

if TYPE_CHECKING:
    from decube.kube.metadata import JsonValue, Object
    from decube.registry.patches.managed.typed_values import FieldDiff, ServerSideApplyKindSchema

APPLY: Final = "Apply"
UPDATE: Final = "Update"
_UPDATES_MAX: Final = 10
_ANCIENT: Final = "ancient-changes"
_UNKNOWN: Final = "unknown"
ManagedEntry = dict[str, Any]
ManagerId = tuple[str, str, str, str]
Managers = dict[ManagerId, ManagedEntry]


class FieldManagerIdentity(msgspec.Struct, frozen=True, kw_only=True):
    """The author of one write, as `managedFields` records it: name, API version and time.

    `ignored` holds the fields that the write cannot change, and so never owns.
    """

    manager: str
    api_version: str
    time: str
    subresource: str = ""
    ignored: FieldSet = msgspec.field(default_factory=dict)

    def managed_fields_entry(self, operation: str, fields: FieldSet) -> ManagedEntry:
        """Return a `managedFields` entry by which this manager owns `fields`."""
        return {
            "manager": self.manager or _UNKNOWN,
            "operation": operation,
            "apiVersion": self.api_version,
            "time": self.time,
            "fieldsType": "FieldsV1",
            "fieldsV1": fields,
            **({"subresource": self.subresource} if self.subresource else {}),
        }


def manager_id(entry: ManagedEntry) -> ManagerId:
    """Return the ID of a `managedFields` entry's manager, like `BuildManagerIdentifier`."""
    operation = entry["operation"]
    version = "" if operation == APPLY else entry["apiVersion"]
    return entry.get("manager", ""), operation, version, entry.get("subresource", "")


def index_managed_fields_by_manager(entries: list[ManagedEntry] | None) -> Managers:
    """Index `managedFields` by manager. Raises `ValueError` for a malformed entry."""
    managers = {}
    for entry in entries or ():
        if (
            entry.get("operation") not in (APPLY, UPDATE)
            or not entry.get("apiVersion")
            or entry.get("fieldsType") != "FieldsV1"
            or not isinstance(entry.get("fieldsV1") or {}, dict)
        ):
            raise ValueError("an entry of managedFields is malformed")
        managers[manager_id(entry)] = {**entry, "fieldsV1": entry.get("fieldsV1") or {}}
    return managers


def parse_managed_fields_from_client(entries: list[ManagedEntry]) -> Managers:
    """Index and normalize `managedFields` that a client set itself. Raises `ValueError`."""
    return {
        name: {**entry, "fieldsV1": normalize_fields_v1(entry["fieldsV1"])}
        for name, entry in index_managed_fields_by_manager(entries).items()
    }


def sorted_managed_fields(managers: Managers) -> list[ManagedEntry]:
    """Return `managedFields` entries in the order in which Kubernetes stores them."""
    return sorted(
        ({**entry, "fieldsV1": sorted_field_set(entry["fieldsV1"])} for entry in managers.values()),
        key=lambda entry: (
            entry["operation"],
            entry.get("time") or "",
            entry.get("manager", ""),
            entry["apiVersion"],
            entry.get("subresource", ""),
        ),
    )


def merge_oldest_update_managers(managers: Managers) -> None:
    """Merge the oldest `Update` entries into `ancient-changes`, like `capManagersManager`."""
    updates = [name for name, entry in managers.items() if entry["operation"] == UPDATE]
    extra = len(updates) - _UPDATES_MAX
    if extra <= 0:
        return
    updates.sort(key=lambda name: (managers[name].get("time") or "", name))
    first: dict[str, ManagerId] = {}
    merged: dict[ManagerId, list[FieldSet]] = {}
    for name in updates:
        entry = managers[name]
        version = entry["apiVersion"]
        if version not in first:
            first[version] = name
            continue
        bucket = (_ANCIENT, UPDATE, version, "")
        base = managers[bucket] if bucket in managers else managers.pop(first[version])
        merged.setdefault(bucket, [base["fieldsV1"]]).append(entry["fieldsV1"])
        managers[bucket] = {
            "manager": _ANCIENT,
            "operation": UPDATE,
            "apiVersion": version,
            **({"time": entry["time"]} if entry.get("time") else {}),
            "fieldsType": "FieldsV1",
            "fieldsV1": {},
        }
        if name != bucket:
            del managers[name]
        extra -= 1
        if not extra:
            break
    for bucket, sets in merged.items():
        managers[bucket]["fieldsV1"] = union_all(reversed(sets))


def set_managed_fields_on_create(
    item: Object, object_type: ServerSideApplyKindSchema, writer: FieldManagerIdentity
) -> None:
    """Set a new object's `managedFields`. Client-sent entries lose the fields `writer` sets."""
    metadata = item["metadata"]
    client_entries = metadata.pop("managedFields", None)
    diff = diff_fields(
        object_type.empty_for_diff, without_unmanaged_fields(item), object_type.shape
    )
    if client_entries and (managers := _client_supplied_managed_fields(client_entries)):
        _record_update_in_managed_fields(
            metadata, managers, diff.without_fields(writer.ignored), {}, writer
        )
    elif fields := recursive_difference(diff.added_or_modified, writer.ignored):
        metadata["managedFields"] = [writer.managed_fields_entry(UPDATE, sorted_field_set(fields))]


def set_managed_fields_on_update(
    item: Object, old: Object, object_type: ServerSideApplyKindSchema, writer: FieldManagerIdentity
) -> None:
    """Update `managedFields` of a changed object. Raises `StatusError` if a conversion fails."""
    metadata, old_entries = item["metadata"], old["metadata"].get("managedFields")
    client_entries = metadata.get("managedFields")
    managers = None
    if client_entries != old_entries and not writer.subresource:
        managers = _client_supplied_managed_fields(client_entries)
    if managers is None and not old_entries:
        metadata.pop("managedFields", None)
        return
    diff = diff_fields(
        without_unmanaged_fields(old), without_unmanaged_fields(item), object_type.shape
    ).without_fields(writer.ignored)
    if managers is None and not any(diff):
        metadata["managedFields"] = old_entries
        return
    managers = index_managed_fields_by_manager(old_entries) if managers is None else managers
    converted_diffs = {}
    for version in object_type.other_versions(managers.values()):
        converted_diffs[version] = object_type.diff_in(version, old, item, writer.ignored)
    metadata.pop("managedFields", None)  # Only now, because a conversion repeats this function.
    if managers:
        _record_update_in_managed_fields(metadata, managers, diff, converted_diffs, writer)


def _client_supplied_managed_fields(client_entries: list[ManagedEntry] | None) -> Managers | None:
    """Return the `managedFields` that a client set itself; None if it set none or malformed ones.

    An empty list, or a list with one empty entry, clears them.
    """
    if client_entries in ([], [{}]):
        return {}
    try:
        return parse_managed_fields_from_client(client_entries) if client_entries else None
    except ValueError:
        return None


def _record_update_in_managed_fields(
    metadata: Object,
    managers: Managers,
    diff: FieldDiff,
    converted_diffs: dict[str, FieldDiff],
    writer: FieldManagerIdentity,
) -> None:
    """Set `managedFields`, with the writer as the owner of the fields that it changed."""
    written = diff.added_or_modified
    revoke_ownership_of_changed_fields(managers, written, diff.removed, converted_diffs)
    if written:
        entry = writer.managed_fields_entry(UPDATE, written)
        name = manager_id(entry)
        if previous := managers.get(name):
            entry["fieldsV1"] = union(written, previous["fieldsV1"])
        managers[name] = entry
    merge_oldest_update_managers(managers)
    if managers:
        metadata["managedFields"] = sorted_managed_fields(managers)


def revoke_ownership_of_changed_fields(
    managers: Managers,
    written: FieldSet,
    removed: FieldSet,
    converted_diffs: dict[str, FieldDiff],
    kept: JsonValue = None,
) -> None:
    """Remove the changed fields from the `managedFields` entry of every manager except `kept`.

    For the entries of their API versions, `converted_diffs` replace `written` and `removed`.
    """
    for name, entry in list(managers.items()):
        if name == kept:
            continue
        if converted_diffs and (diff := converted_diffs.get(entry["apiVersion"])):
            fields = difference(difference(entry["fieldsV1"], diff.added_or_modified), diff.removed)
        else:
            fields = difference(difference(entry["fieldsV1"], written), removed)
        if not fields:
            del managers[name]
        elif fields != entry["fieldsV1"]:
            managers[name] = {**entry, "fieldsV1": fields}
