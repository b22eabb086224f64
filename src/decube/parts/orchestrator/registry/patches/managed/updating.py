"""Records which client set the fields of an object by a create, an update or a patch.

The client gets the fields that it added or modified, and all others lose them. An object without
entries stays without them until it is applied.
"""

from __future__ import annotations

from hashlib import blake2b
from typing import TYPE_CHECKING, Any, Final

import msgspec

from decube.parts.orchestrator.registry.patches.managed.comparing import compare, managed_part
from decube.parts.orchestrator.registry.patches.managed.entries import (
    UPDATE,
    Managers,
    Writer,
    identity,
    listed_entries,
    merge_oldest,
    read_entries,
    sent_entries,
)
from decube.parts.orchestrator.registry.patches.managed.sets import (
    Fields,
    difference,
    union,
    without,
)

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.metadata import Object
    from decube.parts.orchestrator.registry.patches.managed.comparing import Changes, ObjectType
    from decube.parts.orchestrator.registry.patches.managed.entries import Entry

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
