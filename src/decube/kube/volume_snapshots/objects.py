"""Facts about VolumeSnapshots, their contents, and the claims that start as copies. Pure."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from decube.kube.metadata import key_of, uid_of
from decube.kube.volume_snapshots import GROUP
from decube.kube.volumes import LOCAL_PROVISIONER

if TYPE_CHECKING:
    from decube.kube.api import PersistentVolumeClaim
    from decube.kube.metadata import Object, ObjectKey


class Handle(NamedTuple):
    """A volume or snapshot on a node. As a `volumeHandle` or `snapshotHandle`: `NODE/NAME`."""

    node: str
    name: str

    @classmethod
    def parse(cls, text: str) -> Handle:
        """Split a handle. Without a slash, it has no name."""
        node, _, name = text.partition("/")
        return cls(node, name)

    def __str__(self) -> str:
        """Return it as a content has it."""
        return f"{self.node}/{self.name}"


def is_local_content(content: Object) -> bool:
    """Return whether a VolumeSnapshotContent belongs to the built-in provisioner."""
    return bool(content["spec"]["driver"] == LOCAL_PROVISIONER)


def snapshot_handle_of(content: Object) -> Handle:
    """Return where the snapshot of a local content is, or is going to be."""
    source = content["spec"]["source"]
    if "snapshotHandle" in source:
        return Handle.parse(source["snapshotHandle"])
    uid = content["spec"]["volumeSnapshotRef"].get("uid") or uid_of(content)
    return Handle(Handle.parse(source["volumeHandle"]).node, f"snapshot-{uid}")


def content_name_of(snapshot: Object) -> str:
    """Return the name of the content that a VolumeSnapshot has or would get."""
    named = snapshot["spec"]["source"].get("volumeSnapshotContentName")
    return str(named or f"snapcontent-{uid_of(snapshot)}")


def snapshot_key_of(content: Object) -> ObjectKey:
    """Return the namespace and name of the VolumeSnapshot that a content is for."""
    reference = content["spec"]["volumeSnapshotRef"]
    return reference["namespace"], reference["name"]


def is_content_bound_to(content: Object, snapshot: Object) -> bool:
    """Return whether a content refers to a VolumeSnapshot, whose author can name any content."""
    uid = content["spec"]["volumeSnapshotRef"].get("uid")
    return snapshot_key_of(content) == key_of(snapshot) and uid == uid_of(snapshot)


def source_claim_of(snapshot: Object) -> str:
    """Return the name of the claim of a VolumeSnapshot, "" if it names a content instead."""
    return str(snapshot["spec"]["source"].get("persistentVolumeClaimName", ""))


def status_of(snapshot_or_content: Object) -> Object:
    """Return the `status`, which is empty until a controller has written it."""
    return snapshot_or_content.get("status") or {}


def is_ready_to_use(snapshot_or_content: Object) -> bool:
    """Return whether a claim can be restored from a snapshot."""
    return status_of(snapshot_or_content).get("readyToUse") is True


def error_of(snapshot_or_content: Object) -> str:
    """Return why a snapshot is not ready, or ""."""
    return str(status_of(snapshot_or_content).get("error", {}).get("message", ""))


class DataSource(NamedTuple):
    """What a claim starts as a copy of."""

    is_snapshot: bool
    name: str


def data_source_of(claim: PersistentVolumeClaim) -> DataSource | None:
    """Return the VolumeSnapshot or claim of its own namespace that a claim names as its source."""
    source = claim["spec"].get("dataSource")
    if not source:
        return None
    kind = source.get("apiGroup") or "", source["kind"]
    if kind not in ((GROUP, "VolumeSnapshot"), ("", "PersistentVolumeClaim")):
        return None
    return DataSource(kind[0] == GROUP, source["name"])
