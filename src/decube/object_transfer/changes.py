"""Compares an object with its copy, and builds the requests that bring the copy up to date.

A copy takes several writes: its content, its status, its fingerprint, and last its field managers,
because a server gives all changed fields to the writer. Until the last one, `MANAGER` is among the
managers, so any later run sees what is left to do.
"""

from __future__ import annotations

import base64
import hashlib
import json
import zlib
from dataclasses import dataclass, field
from enum import StrEnum
from typing import TYPE_CHECKING, Final

from decube.object_transfer.cleaning import clean, is_blank
from decube.object_transfer.holds import (
    FOR_OPERATORS,
    held,
    held_field,
    is_idle,
    release_patch,
    released,
)
from decube.object_transfer.items import (
    DATA,
    JOB,
    MANAGER,
    OPERATOR,
    SOURCE_HASH,
    TARGET_HASH,
    Item,
    Key,
    is_finished_job,
    merge_patch_between,
    merged,
    nest,
    nested,
)

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.client.kubernetes.resource import Object

_CONTROL_PLANE: Final = ("kube-controller-manager", "kube-scheduler", "kube-apiserver")
_RELEASE_BYTES_MAX: Final = 64 * 1024 * 1024
_INTERIM_CONDITIONS: Final = {"Complete": "SuccessCriteriaMet", "Failed": "FailureTarget"}


class Action(StrEnum):
    """What a run does with an object."""

    CREATE = "create"
    UPDATE = "update"
    FINISH = "finish"
    """An earlier run was interrupted between its writes."""
    NONE = "unchanged"
    CONFLICT = "conflict"
    """The target has an object of its own, or both sides have changed."""


@dataclass(frozen=True)
class Copy:
    """An object as the target is to have it.

    `owners` are the references of `original` that are kept. `hold` says why it must not run yet.
    """

    original: Item
    manifest: Item
    owners: Mapping[Key, Object]
    status: Object | None = None
    hold: str = ""
    awaits_data: bool = False
    claims: tuple[Key, ...] = ()
    """Without these, a StatefulSet would create empty ones."""
    yields: Mapping[str, Key] = field(default_factory=dict)
    """The ports of a load balancer that stay with other Services, which must be older."""

    @property
    def key(self) -> Key:
        """The key in both clusters."""
        return self.manifest.key

    @property
    def source_hash(self) -> str:
        """The fingerprint of what is copied."""
        state = is_finished_job(self.original), self.awaits_data
        return _hash([_content(self.manifest), sorted(self.owners), *state])


def decide(copy: Copy, current: Item | None, *, overwrite: bool = False) -> Action:
    """Return what to do, given the target's object."""
    if current is None:
        return Action.CREATE
    recorded = current.annotations.get(SOURCE_HASH)
    if recorded is not None and is_partial(current):
        return Action.FINISH
    if recorded == copy.source_hash:
        return Action.NONE
    if recorded is None and _is_equivalent(copy.manifest, current):
        return Action.NONE
    is_untouched = current.annotations.get(TARGET_HASH) == _target_hash(current)
    return Action.UPDATE if overwrite or is_untouched or is_blank(current) else Action.CONFLICT


def is_partial(item: Item) -> bool:
    """Return whether the last write of a copy is missing."""
    return any(entry.get("manager") == MANAGER for entry in item.managers)


def object_to_create(copy: Copy, uids: Mapping[Key, str]) -> Object:
    """Return the body of a create. `uids` are those of the target; other owners are left out."""
    # A finished Job is held until it has its status.
    is_held = copy.hold or (copy.status and _is_job(copy) and not is_idle(copy.manifest))
    item = held(copy.manifest) if is_held else copy.manifest
    owners = _references(copy, uids) or None
    metadata = {"annotations": _marks(copy, None), "ownerReferences": owners}
    return merged(item.obj, {"metadata": metadata})


def update_patch(copy: Copy, current: Item, uids: Mapping[Key, str]) -> Object:
    """Return the merge patch to the source's content. A workload stays held, or started."""
    manifest, started = clean(copy.manifest), released(current)
    if manifest.pod_spec and is_idle(manifest) and not is_idle(started):
        # Users stop the source for the switch. That must not stop the copy too.
        path = held_field(manifest)
        manifest = manifest.with_object(merged(manifest.obj, nest(path, started.get(*path))))
    new = held(manifest) if is_held_after_update(copy, current) else manifest
    patch = merge_patch_between(_content(clean(current)), _content(new))
    metadata = patch.setdefault("metadata", {})
    metadata.setdefault("annotations", {}).update(_marks(copy, current))
    if references := _references(copy, uids):
        metadata["ownerReferences"] = references
    return patch


def is_held_after_update(copy: Copy, current: Item) -> bool:
    """Return whether a workload is held, or was idle and would now start as the source's has."""
    return bool(release_patch(current) or (copy.hold and is_idle(current)))


def status_to_write(copy: Copy, current: Item) -> Object | None:
    """Return the status that a partial copy still needs. It never replaces an operator's."""
    if _is_job(copy):
        return None if is_finished_job(current) else copy.status
    has_status = any(entry.get("subresource") == "status" for entry in current.managers)
    return None if has_status else copy.status


def awaits_job_controller(item: Item) -> bool:
    """Return whether a suspended Job is yet to get its first status.

    That write would replace an earlier one of ours, and a finished Job would run again.
    """
    if item.type != JOB or not item.get("spec", "suspend"):
        return False
    is_built_in = item.get("spec", "managedBy") in (None, "kubernetes.io/job-controller")
    is_seen = any(
        (condition["type"], condition["status"]) == ("Suspended", "True")
        for condition in item.get("status", "conditions") or ()
    )
    return is_built_in and not is_seen


def portable_status(original: Item) -> Object | None:
    """Return the status of a finished Job or of a custom resource, which cannot be recomputed."""
    status: Object | None = original.get("status")
    if not status or "status" not in original.kind.subresources:
        return None
    if is_finished_job(original):
        # Before Kubernetes 1.31, a Job could finish without these.
        types = {condition["type"] for condition in status["conditions"]}
        interim = [
            {**condition, "type": _INTERIM_CONDITIONS[condition["type"]]}
            for condition in status["conditions"]
            if _INTERIM_CONDITIONS.get(condition["type"], condition["type"]) not in types
        ]
        return {**status, "conditions": [*interim, *status["conditions"]]}
    if not original.is_custom:
        return None
    generation = original.get("metadata", "generation")
    return _with_first_generation(status, generation)


def fingerprint_patch(copy: Copy, current: Item) -> Object:
    """Return the write that records a copy's content; empty if somebody has edited it already."""
    known = {MANAGER, *_CONTROL_PLANE, *(entry.get("manager") for entry in copy.original.managers)}
    is_edited = any(
        entry.get("manager") not in known and entry.get("subresource") != "status"
        for entry in current.managers
    )
    fingerprint = _target_hash(current)
    if is_edited or current.annotations.get(TARGET_HASH) == fingerprint:
        return {}
    return {"metadata": {"annotations": {TARGET_HASH: fingerprint}}}


def managers_patch(copy: Copy, current: Item, uids: Mapping[Key, str]) -> Object:
    """Return the last write: it gives the fields to their managers in the source."""
    originals = [entry for entry in copy.original.managers if entry.get("subresource") != "status"]
    entries = {
        manager_id(entry): entry
        for entry in (*current.managers, *originals)
        if entry.get("manager") != MANAGER
    }
    text = json.dumps(list(entries.values()) or [{}])
    for key, reference in copy.owners.items():  # Their fields are named by uid.
        text = text.replace(reference["uid"], uids.get(key, reference["uid"]))
    return {"metadata": {"managedFields": json.loads(text)}}


def manager_id(entry: Object) -> tuple[object, ...]:
    """Return what identifies an entry of `managedFields`."""
    version = entry.get("apiVersion") if entry.get("operation") == "Update" else None
    return entry.get("manager"), entry.get("operation"), entry.get("subresource"), version


def _marks(copy: Copy, current: Item | None) -> dict[str, str]:
    """Return the annotations of a new or updated copy."""
    marks = {SOURCE_HASH: copy.source_hash}
    # A bound claim may have files of the target.
    if copy.awaits_data and not (current and current.get("spec", "volumeName")):
        marks[DATA] = "pending"
    if copy.hold == FOR_OPERATORS and (current is None or is_held_after_update(copy, current)):
        marks[OPERATOR] = "true"
    return marks


def _is_equivalent(manifest: Item, current: Item) -> bool:
    # When Helm supersedes a revision, it replaces the Secret, and so drops the fingerprints.
    if (deployed := _helm_deployment_time(manifest)) is not None:
        return deployed == _helm_deployment_time(current)
    return is_blank(manifest) or _content(clean(released(current))) == _content(clean(manifest))


def _helm_deployment_time(secret: Item) -> object:
    """Return when the revision in a Secret of Helm was deployed; None for other objects."""
    if secret.get("type") != "helm.sh/release.v1":
        return None
    try:
        compressed = base64.b64decode(base64.b64decode(secret.get("data", "release") or ""))
        release = zlib.decompressobj(wbits=31).decompress(compressed, _RELEASE_BYTES_MAX)
        return nested(json.loads(release), "info", "last_deployed")
    except ValueError, zlib.error:
        return None


def _is_job(copy: Copy) -> bool:
    return copy.key.type == JOB


def _references(copy: Copy, uids: Mapping[Key, str]) -> list[Object]:
    return [{**owner, "uid": uids[key]} for key, owner in copy.owners.items() if key in uids]


def _with_first_generation(status: Object, generation: int | None) -> Object:
    """Renumber `observedGeneration`: a copy starts at 1, and operators ignore older ones."""

    def renumbered(holder: Object) -> Object:
        if not isinstance(nested(holder, "observedGeneration"), int):
            return holder
        return {**holder, "observedGeneration": int(holder["observedGeneration"] == generation)}

    if isinstance(status.get("conditions"), list):
        status = {**status, "conditions": list(map(renumbered, status["conditions"]))}
    return renumbered(status)


def _content(manifest: Item) -> Object:
    """Return what is compared and updated. Finalizers belong to the controllers of each side."""
    return {
        **manifest.obj,
        "metadata": {"labels": manifest.labels, "annotations": manifest.annotations},
    }


def _target_hash(current: Item) -> str:
    return _hash(_content(clean(released(current))))


def _hash(value: object) -> str:
    return hashlib.sha256(json.dumps(value, sort_keys=True).encode()).hexdigest()[:16]
