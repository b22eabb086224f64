"""Keeps a workload from running by one field of its spec: in migrations, exports and restores.

An autoscaler leaves a workload without replicas alone, so it needs no hold of its own.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, Literal

from decube.kube.databases.replicated import is_replicated_database, is_stopped
from decube.kube.workloads import HELD
from decube.object_transfer.items import (
    CRON_JOB,
    JOB,
    REPLICAS,
    Item,
    is_finished_job,
    merged,
    nest,
)

if TYPE_CHECKING:
    from decube.client.kubernetes.resource import Object

HoldGroup = Literal["workloads", "jobs", "cronjobs"]
FOR_OPERATORS: Final = "these operators would start held workloads, or pods on empty volumes"
_DAEMON_SET: Final = "DaemonSet.apps"
_FIELDS: Final = {
    JOB: ("spec", "suspend"),
    CRON_JOB: ("spec", "suspend"),
    _DAEMON_SET: ("spec", "template", "spec", "nodeSelector"),
    "Pod": ("spec", "schedulingGates"),
}
_GATE: Final = {"name": HELD}


def held_field(item: Item) -> tuple[str, ...]:
    """Return the path of the field that holds a workload."""
    return _FIELDS.get(item.type, ("spec", "replicas"))


def hold_group(item: Item) -> HoldGroup:
    """Return the argument of `decube migrate start` for a workload."""
    if item.type == CRON_JOB:
        return "cronjobs"
    runs_once = item.type == "Pod" and item.pod_spec.get("restartPolicy", "Always") != "Always"
    return "jobs" if item.type == JOB or runs_once else "workloads"


def is_idle(item: Item) -> bool:
    """Return whether a workload is suspended or scaled to zero."""
    if is_replicated_database(item.obj):  # It never has replicas, and obeys the label of a hold.
        return is_stopped(item.obj)
    return bool(item.get("spec", "suspend")) or item.get("spec", "replicas") == 0


def would_run(item: Item) -> bool:
    """Return whether an object is a workload that starts pods once it exists."""
    return bool(item.pod_spec) and not (
        is_idle(item) or is_finished_job(item) or release_patch(item)
    )


def held(item: Item) -> Item:
    """Return a workload that starts no pods, and knows how it was."""
    path = held_field(item)
    metadata: Object = {"labels": {HELD: hold_group(item)}}
    value: object = True
    if item.type == "Pod":
        value = [*(item.get(*path) or ()), _GATE]
    elif item.type == _DAEMON_SET:
        value = {HELD: "true"}  # No node has this label.
    elif path[-1] == "replicas":
        value, metadata["annotations"] = 0, {REPLICAS: str(item.get(*path))}
    return item.with_object(merged(item.obj, {"metadata": metadata, **nest(path, value)}))


def release_patch(item: Item) -> Object:
    """Return the merge patch that starts a held workload; empty if it has been started."""
    if HELD not in item.labels:
        return {}
    path = held_field(item)
    value = item.get(*path)
    if item.type == "Pod":
        gates = [gate for gate in value or () if gate != _GATE]
        return nest(path, gates or None) if _GATE in (value or ()) else {}
    if item.type == _DAEMON_SET:
        is_held = HELD in (value or {})
        return nest(path, {HELD: None} if len(value) > 1 else None) if is_held else {}
    if path[-1] == "suspend":
        return nest(path, value=False) if value else {}
    replicas = item.annotations.get(REPLICAS, "")
    return nest(path, int(replicas)) if value == 0 and replicas.isdecimal() else {}


def released(item: Item) -> Item:
    """Return a workload as it is once started, and any other object unchanged."""
    return item.with_object(merged(item.obj, release_patch(item)))
