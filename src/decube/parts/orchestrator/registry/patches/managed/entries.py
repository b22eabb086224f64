"""The entries of `metadata.managedFields`: for each way in which a manager writes, its fields."""

from __future__ import annotations

from hashlib import blake2b
from typing import TYPE_CHECKING, Any, Final

import msgspec

from decube.parts.orchestrator.registry.patches.managed.field_sets import (
    Fields,
    canonical,
    difference,
    union,
    union_all,
    without,
)
from decube.parts.orchestrator.registry.patches.managed.typed_values import compare, managed_part

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.metadata import Object
    from decube.parts.orchestrator.registry.patches.managed.typed_values import Changes, ObjectType

APPLY: Final = "Apply"
UPDATE: Final = "Update"
_UPDATES_MAX: Final = 10
_ANCIENT: Final = "ancient-changes"
_UNKNOWN: Final = "unknown"

Entry = dict[str, Any]
Identity = tuple[str, str, str, str]
Managers = dict[Identity, Entry]


class Writer(msgspec.Struct, frozen=True, kw_only=True):
    """The client of a write. `ignored` has the fields that the write cannot change."""

    manager: str
    api_version: str
    time: str
    subresource: str = ""
    ignored: Fields = msgspec.field(default_factory=dict)

    def entry(self, operation: str, fields: Fields) -> Entry:
        """Return the entry for fields that this client sets."""
        return {
            "manager": self.manager or _UNKNOWN,
            "operation": operation,
            "apiVersion": self.api_version,
            "time": self.time,
            "fieldsType": "FieldsV1",
            "fieldsV1": fields,
            **({"subresource": self.subresource} if self.subresource else {}),
        }


def identity(entry: Entry) -> Identity:
    """Return what entries of the same manager have in common. Apply counts in all versions."""
    operation = entry["operation"]
    version = "" if operation == APPLY else entry["apiVersion"]
    return entry.get("manager", ""), operation, version, entry.get("subresource", "")


def read_entries(listed: list[Entry] | None) -> Managers:
    """Return entries by their identity. Raises `ValueError` if they are malformed."""
    found = {}
    for entry in listed or ():
        if (
            entry.get("operation") not in (APPLY, UPDATE)
            or not entry.get("apiVersion")
            or entry.get("fieldsType") != "FieldsV1"
            or not isinstance(entry.get("fieldsV1") or {}, dict)
        ):
            raise ValueError("an entry of managedFields is malformed")
        found[identity(entry)] = {**entry, "fieldsV1": entry.get("fieldsV1") or {}}
    return found


def sent_entries(listed: list[Entry]) -> Managers:
    """Return entries that a client wrote itself. Raises `ValueError`."""
    return {
        name: {**entry, "fieldsV1": canonical(entry["fieldsV1"])}
        for name, entry in read_entries(listed).items()
    }


def listed_entries(managers: Managers) -> list[Entry]:
    """Return entries in their usual order."""
    return sorted(
        managers.values(),
        key=lambda entry: (
            entry["operation"],
            entry.get("time") or "",
            entry.get("manager", ""),
            entry["apiVersion"],
            entry.get("subresource", ""),
        ),
    )


def merge_oldest(managers: Managers) -> None:
    """Merge the oldest updates of each API version while there are too many."""
    updates = [name for name, entry in managers.items() if entry["operation"] == UPDATE]
    extra = len(updates) - _UPDATES_MAX
    if extra <= 0:
        return
    updates.sort(key=lambda name: (managers[name].get("time") or "", name))
    first: dict[str, Identity] = {}
    merged: dict[Identity, list[Fields]] = {}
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


# MERGED Records which client set the fields of an object by a create, an update or a patch.
# MERGED
# MERGED The client gets the fields that it added or modified, and all others lose them. An object without
# MERGED entries stays without them until it is applied.

_SECTIONS_MAX: Final = 128


def record_create(item: Object, kind: ObjectType, writer: Writer) -> None:
    """Set the entries of a new object."""
    metadata = item["metadata"]
    metadata.pop("managedFields", None)
    if fields := _created_fields(managed_part(item), kind, writer.ignored):
        metadata["managedFields"] = [writer.entry(UPDATE, fields)]


def _created_fields(part: Object, kind: ObjectType, ignored: Fields) -> Fields:
    """Return the fields of a new object."""
    is_generated = "generateName" in part["metadata"]
    found: Fields = {}
    for name, value in part.items():
        found |= _section_fields(name, value, kind, is_generated=is_generated)
    return without(found, ignored)


def _section_fields(name: str, value: Any, kind: ObjectType, *, is_generated: bool) -> Fields:  # noqa: ANN401
    """Return the fields in the metadata, the spec or another section of a new object.

    Objects with generated names often have the same ones, such as the pods of a ReplicaSet.
    """
    digest = b""
    if is_generated:
        digest = blake2b(msgspec.json.encode((name, value)), digest_size=16).digest()
        if (known := kind.sections.get(digest)) is not None:
            return known
    empty = {name: kind.empty_part[name]} if name in kind.empty_part else {}
    fields = compare(empty, {name: value}, kind.shape).written
    if digest:
        if len(kind.sections) >= _SECTIONS_MAX:
            kind.sections.clear()
        kind.sections[digest] = fields
    return fields


def record_update(item: Object, before: Object, kind: ObjectType, writer: Writer) -> None:
    """Set the entries of an object that was changed."""
    metadata, listed = item["metadata"], before["metadata"].get("managedFields")
    sent = metadata.pop("managedFields", None)
    managers = None
    if sent != listed and not writer.subresource:
        managers = _chosen(sent)
    if managers is None and not listed:
        return
    changes = compare(managed_part(before), managed_part(item), kind.shape).without(writer.ignored)
    if managers is None and not any(changes):
        metadata["managedFields"] = listed
        return
    managers = read_entries(listed) if managers is None else managers
    if managers:
        take(managers, changes, writer)
        merge_oldest(managers)
    if managers:
        metadata["managedFields"] = listed_entries(managers)


def _chosen(sent: list[Entry] | None) -> Managers | None:
    """Return the entries that a client set itself; None if it did not, or they are malformed.

    An empty list, or one with an empty entry, removes all.
    """
    if sent in ([], [{}]):
        return {}
    try:
        return sent_entries(sent) if sent else None
    except ValueError:
        return None


def take(managers: Managers, changes: Changes, writer: Writer) -> None:
    """Give changed fields to the client of an update."""
    written = changes.written
    release(managers, changes)
    if written:
        entry = writer.entry(UPDATE, written)
        name = identity(entry)
        if previous := managers.get(name):
            entry["fieldsV1"] = union(written, previous["fieldsV1"])
        managers[name] = entry


def release(managers: Managers, changes: Changes, kept: Any = None) -> None:  # noqa: ANN401
    """Take changed fields from all managers but one."""
    written = changes.written
    for name, entry in list(managers.items()):
        if name == kept:
            continue
        fields = difference(difference(entry["fieldsV1"], written), changes.removed)
        if not fields:
            del managers[name]
        elif fields != entry["fieldsV1"]:
            managers[name] = {**entry, "fieldsV1": fields}
