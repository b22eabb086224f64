"""Converts a watch event of the store to an entry of an object's change history (timeline).

Custom resources are compared as they are stored, so a broken conversion webhook hides nothing.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from decube.apiserver.history.attribution import infer_field_manager_and_time_of_write
from decube.apiserver.history.changes import field_changes, normalize_for_diff
from decube.apiserver.history.types import TimelineEntry
from decube.kube import kinds
from decube.kube.metadata import controller_of, is_terminating, labels_of
from decube.registry.storage.rows import decode_stored_object
from decube.registry.storage.unreadable import unreadable_reason

if TYPE_CHECKING:
    from decube.apiserver.history.types import EntryType
    from decube.kube.kinds import ResourceKind
    from decube.kube.metadata import Object
    from decube.store.types import Event

_DEPENDENT_KINDS: Final = (
    kinds.CONTROLLER_REVISIONS,
    kinds.ENDPOINT_SLICES,
    kinds.JOBS,
    kinds.PODS,
    kinds.REPLICA_SETS,
)


class TimelineFilter(NamedTuple):
    """Whether a change history includes status updates and controller-created objects."""

    with_status: bool = False
    with_dependents: bool = False
    """Objects that a controller derives from others, such as the pods of a Deployment."""


def watch_event_to_timeline_entry(
    kind: ResourceKind, event: Event, shown: TimelineFilter
) -> TimelineEntry | None:
    """Convert a watch event to an entry of an object's change history.

    Returns None if the filter `shown` excludes the object, or if no compared field changed.
    """
    rows = (event.previous, None if event.deleted else event.kv)
    error = next((reason for row in rows if row and (reason := unreadable_reason(row))), "")
    before, after = (
        decode_stored_object(kind, row.value, row.mod_revision) if row and not error else None
        for row in rows
    )
    obj = after or before
    if obj is not None and not shown.with_dependents and _is_created_by_controller(kind, obj):
        return None
    old, new = (
        normalize_for_diff(kind, side, with_status=shown.with_status) for side in (before, after)
    )
    if old == new and not error:
        return None
    changes, omitted_changes = field_changes(kind, old, new)
    manager, time = infer_field_manager_and_time_of_write(kind, before, after)
    namespace, name = kind.parse_key(event.kv.key)
    return TimelineEntry(
        revision=event.kv.mod_revision,
        type=_change_type_of_watch_event(kind, event, before, after),
        api_version=kind.api_version,
        kind=kind.kind,
        resource=kind.resource,
        namespace=namespace,
        name=name,
        previous_revision=event.previous.mod_revision if event.previous else 0,
        manager=manager,
        time=time,
        changes=changes,
        omitted_changes=omitted_changes,
        error=error and f"a version is unreadable: {error}",
    )


def _change_type_of_watch_event(
    kind: ResourceKind, event: Event, before: Object | None, after: Object | None
) -> EntryType:
    if event.deleted:
        return "Deleted"
    if event.previous is None:
        return "Created"
    if before is None or after is None:
        return "Updated"
    if is_terminating(after) and not is_terminating(before):
        return "Terminating"
    is_status = normalize_for_diff(kind, before) == normalize_for_diff(kind, after)
    return "StatusUpdated" if is_status else "Updated"


def _is_created_by_controller(kind: ResourceKind, obj: Object) -> bool:
    if kind is kinds.ENDPOINTS:
        return "endpoints.kubernetes.io/managed-by" in labels_of(obj)
    return kind in _DEPENDENT_KINDS and controller_of(obj) is not None
