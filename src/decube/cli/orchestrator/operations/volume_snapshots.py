"""Writes VolumeSnapshots and their claims, and waits for them. All raise `DecubeError`."""

from collections.abc import AsyncIterator
from contextlib import suppress
from typing import Final, NamedTuple

from decube.cli.kubernetes.options import Session
from decube.cli.orchestrator.operations.deleted_volumes import require_deleted, undelete
from decube.client.kubernetes.resource import Object, Resource, field_query
from decube.kit.clock import SystemClock
from decube.kit.errors import Conflict, DecubeError, Invalid, NotFound, Unavailable
from decube.kube.api import PersistentVolumeClaim
from decube.kube.deleted_volumes.types import UndeleteRequest
from decube.kube.kinds import EVENTS, PERSISTENT_VOLUME_CLAIMS
from decube.kube.metadata import annotations_of, is_terminating, name_of, uid_of
from decube.kube.volume_kinds import KIND
from decube.kube.volume_snapshots import API_VERSION, GROUP, SNAPSHOTS
from decube.kube.volume_snapshots.objects import (
    error_of,
    is_ready_to_use,
    source_claim_of,
    status_of,
)

_SNAPSHOTS: Final = Resource(API_VERSION, SNAPSHOTS)
_WAIT_S_MAX: Final = 120.0
_POLL_S: Final = 0.1


class SnapshotRow(NamedTuple):
    """A VolumeSnapshot. `size` is what a claim needs for it, not what it occupies."""

    name: str
    claim: str
    size: str
    taken_at: str
    state: str
    message: str


async def read_snapshots(session: Session) -> list[SnapshotRow]:
    """Return those of the namespace, the oldest first."""
    snapshots, _ = await session.api.list(_SNAPSHOTS, {}, session.namespace)
    snapshots.sort(key=lambda snapshot: snapshot["metadata"]["creationTimestamp"])
    return list(map(_row_of, snapshots))


async def read_snapshot(session: Session, name: str) -> SnapshotRow:
    """Return one."""
    return _row_of(await session.api.get(_SNAPSHOTS, session.namespace, name))


async def require_ready(session: Session, name: str) -> SnapshotRow:
    """Return one that can be restored."""
    found = await read_snapshot(session, name)
    if found.state != "Ready":
        raise Conflict(f"the snapshot {name} is not ready: {found.message or found.state.lower()}")
    return found


async def take(session: Session, claim: str, name: str) -> SnapshotRow:
    """Take a snapshot. One that fails is deleted, so that it is not taken at some later time."""
    await session.api.get(PERSISTENT_VOLUME_CLAIMS, session.namespace, claim)
    name = name or f"{claim[:200]}-{SystemClock().now():%Y%m%d-%H%M%S}"
    body = {"apiVersion": API_VERSION, "kind": "VolumeSnapshot", "metadata": {"name": name}}
    body["spec"] = {"source": {"persistentVolumeClaimName": claim}}
    await session.api.create(_SNAPSHOTS, session.namespace, body)
    async for _ in _attempts():
        found = await read_snapshot(session, name)
        if found.state == "Ready":
            return found
        if found.message:
            await session.api.delete(_SNAPSHOTS, session.namespace, name, {})
            raise Conflict(f"cannot take a snapshot: {found.message}")
    raise Unavailable(
        f"the snapshot {name} is not ready yet", hint=f"see `decube why volumesnapshot/{name}`"
    )


async def delete(session: Session, name: str) -> None:
    """Delete a snapshot, and wait until it is gone."""
    await session.api.delete(_SNAPSHOTS, session.namespace, name, {})
    async for _ in _attempts(10):
        try:
            await read_snapshot(session, name)
        except NotFound:
            return
    raise Unavailable(
        f"the snapshot {name} is still being deleted",
        hint=f"see `decube why volumesnapshot/{name}`",
    )


async def clone(session: Session, source: str, name: str) -> None:
    """Create a claim as a clone of another."""
    original = await session.api.get(PERSISTENT_VOLUME_CLAIMS, session.namespace, source)
    reference = {"kind": "PersistentVolumeClaim", "name": source}
    await _create_claim(session, _new_claim({"name": name}, original, reference, ""))


async def has_claim(session: Session, snapshot: SnapshotRow) -> bool:
    """Return whether the claim of which a snapshot was taken exists."""
    if not snapshot.claim:
        raise Invalid(f"the snapshot {snapshot.name} names no claim", hint="add --to")
    return await _find_claim(session, snapshot.claim) is not None


async def restore_as_claim(session: Session, snapshot: SnapshotRow, name: str) -> None:
    """Create a claim from a snapshot."""
    await _create_claim(session, await _claim_for_restore(session, {"name": name}, snapshot))


async def restore_in_place(session: Session, snapshot: SnapshotRow) -> str:
    """Give the snapshot's claim a clone of it as its volume, and return the replaced one.

    The clone is deleted and then undeleted, since that switches a claim in one write.
    """
    metadata = {"generateName": f"{snapshot.claim[:200]}-restore-"}
    scratch = await _create_claim(session, await _claim_for_restore(session, metadata, snapshot))
    await session.api.delete(PERSISTENT_VOLUME_CLAIMS, session.namespace, name_of(scratch), {})
    deleted = await require_deleted(session, name_of(scratch), session.namespace, "")
    request = UndeleteRequest(claim=snapshot.claim, namespace=session.namespace, replace=True)
    return (await undelete(session, deleted, request)).replaced_volume


async def _find_claim(session: Session, name: str) -> PersistentVolumeClaim | None:
    with suppress(NotFound):
        return await session.api.get(PERSISTENT_VOLUME_CLAIMS, session.namespace, name or "-")
    return None


async def _claim_for_restore(session: Session, metadata: Object, snapshot: SnapshotRow) -> Object:
    reference = {"apiGroup": GROUP, "kind": "VolumeSnapshot", "name": snapshot.name}
    return _new_claim(
        metadata, await _find_claim(session, snapshot.claim), reference, snapshot.size
    )


def _new_claim(
    metadata: Object, like: PersistentVolumeClaim | None, source: Object, size: str
) -> Object:
    spec: Object = {"accessModes": ["ReadWriteOnce"], "dataSource": source}
    if like is not None:
        spec["accessModes"] = like["spec"]["accessModes"]
        spec["storageClassName"] = like["spec"].get("storageClassName")
        size = str(like["spec"]["resources"]["requests"]["storage"])
        if kind := annotations_of(like).get(KIND):
            metadata = {**metadata, "annotations": {KIND: kind}}
    return {"metadata": metadata, "spec": {**spec, "resources": {"requests": {"storage": size}}}}


async def _create_claim(session: Session, body: Object) -> PersistentVolumeClaim:
    """Return a claim once it is bound. One that cannot be provisioned is deleted."""
    api, namespace = session.api, session.namespace
    claim = await api.create(PERSISTENT_VOLUME_CLAIMS, namespace, body)
    name = name_of(claim)
    failures = field_query({"involvedObject.uid": uid_of(claim), "reason": "ProvisioningFailed"})
    async for _ in _attempts():
        claim = await api.get(PERSISTENT_VOLUME_CLAIMS, namespace, name)
        if claim["status"].get("phase") == "Bound":
            return claim
        if events := (await api.list(EVENTS, failures, namespace))[0]:
            with suppress(DecubeError):
                await api.delete(PERSISTENT_VOLUME_CLAIMS, namespace, name, {})
            raise Conflict(f"cannot create the claim {name}: {events[0]['message']}")
    raise Unavailable(f"the claim {name} is not bound yet", hint=f"see `decube why pvc/{name}`")


async def _attempts(limit_s: float = _WAIT_S_MAX) -> AsyncIterator[None]:
    clock = SystemClock()
    deadline_s = clock.monotonic_s() + limit_s
    while clock.monotonic_s() < deadline_s:
        yield
        await clock.sleep(_POLL_S)


def _row_of(snapshot: Object) -> SnapshotRow:
    status, message = status_of(snapshot), error_of(snapshot)
    state = "Ready" if is_ready_to_use(snapshot) else "Failed" if message else "Pending"
    return SnapshotRow(
        name=name_of(snapshot),
        claim=source_claim_of(snapshot),
        size=str(status.get("restoreSize", "")),
        taken_at=status.get("creationTime", ""),
        state="Deleting" if is_terminating(snapshot) else state,
        message=message,
    )
