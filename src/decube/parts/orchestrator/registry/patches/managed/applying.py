"""Server-side apply: an object gets what a manager wants, and loses what the manager gave up.

It is a conflict if another manager has another value for a field, unless the client forces it.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

import msgspec

from decube.parts.orchestrator.registry.patches.managed.comparing import (
    compare,
    managed_part,
    without_unmanaged,
)
from decube.parts.orchestrator.registry.patches.managed.configurations import (
    Mentioned,
    fields_in,
    named,
)
from decube.parts.orchestrator.registry.patches.managed.entries import (
    APPLY,
    UPDATE,
    Entry,
    Managers,
    Writer,
    identity,
    listed_entries,
    read_entries,
)
from decube.parts.orchestrator.registry.patches.managed.merging import merge, remove
from decube.parts.orchestrator.registry.patches.managed.sets import (
    Fields,
    difference,
    intersection,
    union,
    union_all,
    without,
)
from decube.parts.orchestrator.registry.patches.managed.updating import release

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.metadata import Object
    from decube.parts.orchestrator.registry.patches.managed.comparing import ObjectType
    from decube.parts.orchestrator.registry.patches.managed.shapes import Shape

_FAULTS_MAX: Final = 100
_BEFORE: Final = "before-first-apply"


class Conflicts(Exception):
    """Other managers have other values for some fields."""

    def __init__(self, found: list[tuple[Entry, Fields]]) -> None:
        super().__init__("fields have other managers")
        self.found = found


class Malformed(Exception):
    """A configuration does not have the type of its object."""


class Applied(NamedTuple):
    """What an apply makes of an object."""

    item: Object
    entries: list[Entry]


def apply(
    live: Object, config: Object, kind: ObjectType, writer: Writer, *, is_forced: bool
) -> Applied:
    """Apply a configuration to an object. Raises `Conflicts` and `Malformed`."""
    shape, managers = kind.shape, _managers(live, kind, writer)
    mentioned = without(configured(config, shape), writer.ignored)
    wanted = without_unmanaged(mentioned)
    entry = writer.entry(APPLY, wanted)
    name = identity(entry)
    last = managers.get(name)
    managers[name] = entry
    item = merge(live, config, shape)
    if last is not None:
        owned = union_all([mentioned, *(other["fieldsV1"] for other in managers.values())])
        if difference(last["fieldsV1"], owned):
            item = _pruned(item, last["fieldsV1"], owned, shape)
    changes = compare(managed_part(live), managed_part(item), shape).without(writer.ignored)
    if not is_forced:
        _check_conflicts(managers, changes.written, entry)
    release(managers, changes, name)
    if not wanted:
        del managers[name]
    elif item == live:
        # An apply that changes nothing does not count as a new one.
        managers[name] = {**entry, "time": last.get("time") if last else None}
    return Applied(item, listed_entries(managers))


def configured(config: Object, shape: Shape) -> Fields:
    """Return the fields that a configuration has. Raises `Malformed`."""
    mentioned = Mentioned()
    found = mentioned.read(config, shape)
    if faults := mentioned.faults:
        raise Malformed(
            faults[0] if len(faults) == 1 else "\n  ".join(["errors:", *faults[:_FAULTS_MAX]])
        )
    return found


def _managers(live: Object, kind: ObjectType, writer: Writer) -> Managers:
    """Return the entries of an object. If it has none, all its fields get one manager."""
    managers = read_entries(live["metadata"].get("managedFields"))
    if not managers and live["metadata"].get("uid"):
        first = msgspec.structs.replace(writer, manager=_BEFORE)
        changes = compare(kind.empty_part, managed_part(live), kind.shape)
        entry = first.entry(UPDATE, without(changes.written, writer.ignored))
        managers[identity(entry)] = entry
    return managers


def _check_conflicts(managers: Managers, written: Fields, own: Entry) -> None:
    found = [
        (entry, fields)
        for entry in managers.values()
        if entry is not own and (fields := intersection(entry["fieldsV1"], written))
    ]
    if found:
        raise Conflicts(found)


def _pruned(item: Object, last: Fields, owned: Fields, shape: Shape) -> Object:
    """Remove what the manager applied last time and not now, if it has no other manager."""
    last, present = named(last, shape), named(fields_in(item, shape), shape)
    kept = remove(item, last, shape)
    kept_fields = union(named(fields_in(kept, shape), shape), named(owned, shape))
    kept = remove(item, difference(present, kept_fields), shape)
    lost = difference(present, named(fields_in(kept, shape), shape))
    pruned: Object = remove(item, intersection(lost, last), shape)
    return pruned
