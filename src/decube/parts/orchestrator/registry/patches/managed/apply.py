"""Server-side apply: an object gets what a manager wants, and loses what the manager gave up.

It is a conflict if another manager has another value for a field, unless the client forces it.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

import msgspec

from decube.kit.json_documents import decode_json
from decube.parts.orchestrator.registry.patches.managed.entries import (
    APPLY,
    UPDATE,
    Entry,
    Managers,
    Writer,
    identity,
    listed_entries,
    read_entries,
    release,
)
from decube.parts.orchestrator.registry.patches.managed.field_sets import (
    Fields,
    as_json,
    difference,
    intersection,
    union,
    union_all,
    without,
)
from decube.parts.orchestrator.registry.patches.managed.typed_values import (
    Mentioned,
    compare,
    fields_in,
    managed_part,
    merge,
    named,
    remove,
    without_unmanaged,
)

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.metadata import Object
    from decube.parts.orchestrator.registry.patches.managed.shapes import Shape
    from decube.parts.orchestrator.registry.patches.managed.typed_values import ObjectType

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


# MERGED The annotation in which client-side `kubectl apply` keeps its last configuration.
# MERGED
# MERGED Fields that still are as this annotation says belong to kubectl, so `kubectl apply --server-side`
# MERGED has no conflict about them. It keeps the annotation current for older clients.
# MERGED
# MERGED `decube apply` does the same. It also removes the fields that kubectl applied and its file lacks,
# MERGED and has no conflict with what other commands of `decube` changed.

_ANNOTATION: Final = "kubectl.kubernetes.io/last-applied-configuration"
_KUBECTL: Final = "kubectl"
_CLIENT_SIDE: Final = "kubectl-client-side-apply"
_DECUBE: Final = "decube"
_KEPT: Final[Fields] = {"f:metadata": {"f:annotations": {".": {}, f"f:{_ANNOTATION}": {}}}}


def apply_as(
    live: Object, config: Object, kind: ObjectType, writer: Writer, *, is_forced: bool
) -> Applied:
    """Apply a configuration, with the rules for kubectl. Raises `Conflicts` and `Malformed`."""
    if writer.manager not in (_KUBECTL, _DECUBE):
        return apply(live, config, kind, writer, is_forced=is_forced)
    own: tuple[str, ...] = ()
    if writer.manager == _DECUBE:
        live, own = _taken_over(live, writer), (_DECUBE,)
    try:
        found = apply(live, config, kind, writer, is_forced=is_forced)
    except Conflicts as conflicts:
        allowed = _allowed(live, kind.shape)
        left = [
            (entry, rest)
            for entry, fields in conflicts.found
            if entry.get("manager") not in own and (rest := difference(fields, allowed))
        ]
        if left:
            raise Conflicts(left) from None
        found = apply(live, config, kind, writer, is_forced=True)
    annotations = found.item["metadata"].get("annotations") or {}
    if not annotations.get(_ANNOTATION):
        return found
    annotations = {**annotations, _ANNOTATION: _encoded(config)}
    metadata = {**found.item["metadata"], "annotations": annotations}
    return Applied({**found.item, "metadata": metadata}, found.entries)


def _taken_over(live: Object, writer: Writer) -> Object:
    """Return an object as if a writer had applied what client-side `kubectl apply` has."""
    managers = read_entries(live["metadata"].get("managedFields"))
    applied = []
    for name, entry in managers.items():
        if entry.get("manager") == _CLIENT_SIDE:
            applied.append(difference(entry["fieldsV1"], _KEPT))
            managers[name] = {**entry, "fieldsV1": intersection(entry["fieldsV1"], _KEPT)}
    if not (taken := union_all(applied)):
        return live
    name = identity(writer.entry(APPLY, {}))
    managers[name] = writer.entry(APPLY, union(managers.get(name, {}).get("fieldsV1", {}), taken))
    entries = [entry for entry in listed_entries(managers) if entry["fieldsV1"]]
    return {**live, "metadata": {**live["metadata"], "managedFields": entries}}


def _allowed(live: Object, shape: Shape) -> Fields:
    """Return the fields that are as kubectl applied them last."""
    annotations = live["metadata"].get("annotations") or {}
    try:
        last, _ = decode_json((annotations.get(_ANNOTATION) or "{}").encode())
        if not isinstance(last, dict) or last.get("apiVersion") != live["apiVersion"]:
            return {}
        fields = without_unmanaged(configured(last, shape))
    except (ValueError, Malformed):
        return {}
    for changed in compare(managed_part(last), managed_part(live), shape):
        fields = difference(fields, changed)
    return fields


def _encoded(config: Object) -> str:
    metadata = dict(config.get("metadata") or {})
    if annotations := metadata.get("annotations"):
        metadata["annotations"] = {
            name: value for name, value in annotations.items() if name != _ANNOTATION
        }
    return f"{as_json({**config, 'metadata': metadata})}\n"
