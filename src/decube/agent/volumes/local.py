"""Reconciles the directories of the built-in local-path provisioner with their PersistentVolumes.

`kube/local_volumes.py` describes the protocol. A directory without a PersistentVolume is an
orphan: it is reported, and stays until an administrator adopts or removes it.

A volume of an older release has no state that tells an unused one from one whose files are lost. It
counts as unused only if this node's storage has not changed since the volume was created.
"""

from __future__ import annotations

import asyncio
import errno
import re
import shutil
from contextlib import suppress
from datetime import datetime
from typing import TYPE_CHECKING, Final, NamedTuple
from weakref import WeakValueDictionary

import msgspec
from msgspec.structs import replace

from decube.agent.mounts import mount_points_below
from decube.agent.node_state.problems import ORPHANED_VOLUMES, VOLUMES_DEGRADED, NodeProblemType
from decube.agent.references import PodConfigError
from decube.client.kubernetes.informer import Informer, SharedInformer
from decube.kit.errors import Conflict, DecubeError, NotFound, system_reason
from decube.kit.files import replace_file_durably, sync_directory
from decube.kit.tasks import wait_at_most
from decube.kube.kinds import NODES, PERSISTENT_VOLUMES
from decube.kube.local_volumes import (
    GENERATION,
    NODE_LABEL,
    ORPHANS,
    STATE,
    OnDiskVolumeRecord,
    VolumeDirectoryState,
    is_local_path_volume,
    is_local_pv_data_deletion_requested,
    local_pv_generation_annotation,
    node_name_of_local_volume,
    orphaned_volume_directories,
    predates_directory_states,
    to_on_disk_volume_record,
    volume_directory_state,
)

if TYPE_CHECKING:
    from pathlib import Path

    from decube.agent.node_state.problems import NodeProblemTracker
    from decube.client.kubernetes.client import KubernetesClient
    from decube.kube.api import Node, PersistentVolume

_SCAN_INTERVAL_S: Final = 10.0
_CONFLICTS_MAX: Final = 5
_LISTED_ORPHANS_MAX: Final = 300
"""Keeps the Node's annotations below their limit of 256 KiB."""
_ORPHANED: Final = NodeProblemType(ORPHANED_VOLUMES, "OrphanedVolumeDirectory")
_MISSING: Final = NodeProblemType(VOLUMES_DEGRADED, "VolumeDirectoryMissing")
_FAILED: Final = NodeProblemType(VOLUMES_DEGRADED, "VolumeDirectoryFailed")
_MISSING_REMEDY: Final = "put the files back, or start empty with `decube volumes recreate NAME`"
_ORPHAN_REMEDY: Final = "see `decube volumes list`, then `adopt` or `remove`"
_VOLUME_NAME: Final = re.compile(r"[a-z0-9]([-.a-z0-9]*[a-z0-9])?")
"""Excludes `lost+found` and directories that are being deleted."""
_DELETED_PREFIX: Final = ".deleted-"


class LocalPathVolumeManager:
    """Creates, deletes and reports the directories of this node's local-path PersistentVolumes."""

    def __init__(
        self, api: KubernetesClient, node: str, directory: Path, problems: NodeProblemTracker
    ) -> None:
        self._api = api
        self._node = node
        self._storage = LocalVolumeDirectoryStore(directory)
        self._problems = problems
        self._informer = Informer(
            api, PERSISTENT_VOLUMES, {"labelSelector": f"{NODE_LABEL}={node}"}
        )
        self._locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()
        self._dirty: set[str] = set()
        self._changed = asyncio.Event()
        self._orphans: dict[str, OnDiskVolumeRecord] = {}
        self._missing: dict[str, str] = {}
        self._failures: dict[str, str] = {}
        self._used_older_volumes: set[str] = set()
        """Those with a directory since this process started: an older server rejects reports."""

    async def prepare_volume_for_pod(self, name: str, pod_uid: str) -> bool:
        """Record that a pod uses a volume, and create its directory on first use.

        Returns whether that gave a volume of an older release its directory. Raises `DecubeError`
        and `OSError`.
        """
        existed = self.volume_directory_exists(name)
        try:
            await self._reconcile_volume(name, pod_uid)
        except DecubeError:
            # If the directory exists, the pod starts even though the API write failed.
            self._dirty.add(name)
            if not self.volume_directory_exists(name):
                raise
        is_created = not existed and self.volume_directory_exists(name)
        return is_created and name in self._used_older_volumes

    def volume_directory_exists(self, name: str) -> bool:
        """Return whether the directory of a volume exists."""
        return self._storage.path(name).is_dir()

    def existing_volume_directory(self, name: str) -> Path:
        """Return the directory of a volume. Raises `PodConfigError` if it is missing."""
        path = self._storage.path(name)
        if not self.volume_directory_exists(name):
            remedy = _MISSING_REMEDY.replace("NAME", name)
            raise PodConfigError(f"the directory {path} of the volume is missing: {remedy}")
        return path

    async def run(self, nodes: SharedInformer[Node]) -> None:
        """Reconcile the directories of local volumes until cancelled. Raises `Unauthenticated`."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._watch_persistent_volumes(), name="watched-volumes")
            await self._changed.wait()
            while True:
                self._changed.clear()
                await self._reconcile_changed_volumes()
                with suppress(DecubeError):  # The next pass retries.
                    await self._annotate_node_with_orphaned_volumes(
                        nodes.objects.get(("", self._node))
                    )
                await wait_at_most(self._changed.wait(), _SCAN_INTERVAL_S)

    async def _watch_persistent_volumes(self) -> None:
        async for changes in self._informer.changes():
            self._dirty.update(name for (_, name), _ in changes)
            self._changed.set()

    async def _reconcile_changed_volumes(self) -> None:
        """Reconcile the PersistentVolumes that have changed or disagree with their directories."""
        on_disk = await asyncio.to_thread(self._storage.volume_names)
        volumes = self._informer.objects.items()
        present = {
            name
            for (_, name), volume in volumes
            if volume_directory_state(volume) == VolumeDirectoryState.PRESENT
        }
        dirty = self._dirty | (on_disk ^ (present | self._orphans.keys()))
        self._dirty, self._failures = set(), {}
        for name in sorted(dirty):
            try:
                await self._reconcile_volume(name)
            except DecubeError:  # An unreachable API server is not a node problem.
                self._dirty.add(name)
            except OSError as error:
                self._dirty.add(name)
                self._failures[name] = system_reason(error)
        try:
            await asyncio.to_thread(self._storage.purge_deleted_volume_directories)
        except OSError as error:
            self._failures[str(error.filename)] = f"cannot be deleted: {system_reason(error)}"
        claims = {
            name: f"no PersistentVolume (last claim: {record.claim or 'unknown'})"
            for name, record in self._orphans.items()
        }
        self._problems.report_or_clear_problem_with_details(_ORPHANED, claims, _ORPHAN_REMEDY)
        self._problems.report_or_clear_problem_with_details(
            _MISSING, self._missing, _MISSING_REMEDY
        )
        self._problems.report_or_clear_problem_with_details(_FAILED, self._failures)

    async def _reconcile_volume(self, name: str, pod_uid: str = "") -> None:
        """Fetch a PersistentVolume from the API server, and reconcile its local directory."""
        async with self._locks.setdefault(name, asyncio.Lock()):
            for _ in range(_CONFLICTS_MAX):
                with suppress(Conflict):
                    await self._sync_volume_directory(
                        name, await self._get_local_path_pv_on_this_node(name), pod_uid
                    )
                    return
            raise Conflict(f"the volume {name} changes too often")

    async def _get_local_path_pv_on_this_node(self, name: str) -> PersistentVolume | None:
        """Get a local PersistentVolume by name; None if it is missing or on another node."""
        try:
            volume = await self._api.get(PERSISTENT_VOLUMES, "", name)
        except NotFound:
            return None
        is_here = is_local_path_volume(volume) and node_name_of_local_volume(volume) in (
            self._node,
            "",
        )
        return volume if is_here else None

    async def _sync_volume_directory(
        self, name: str, volume: PersistentVolume | None, pod_uid: str
    ) -> None:
        storage = self._storage
        exists, record = self.volume_directory_exists(name), storage.read_volume_metadata(name)
        self._orphans.pop(name, None)
        self._missing.pop(name, None)
        if volume is None:
            if exists:
                self._orphans[name] = record or OnDiskVolumeRecord()
            return
        is_unused = record is None and self._is_unused_older_volume(volume)
        plan = compute_desired_directory_state(
            volume, record, exists=exists, pod_uid=pod_uid, is_unused=is_unused
        )
        if predates_directory_states(volume) and (exists or plan.record is not None):
            self._used_older_volumes.add(name)
        if plan.state == VolumeDirectoryState.DELETED:
            await asyncio.to_thread(storage.remove, name)
        elif plan.state == VolumeDirectoryState.PRESENT and not exists:
            await asyncio.to_thread(storage.create, name)
        elif plan.state == VolumeDirectoryState.MISSING:
            self._missing[name] = f"{storage.path(name)} is missing"
        metadata, annotations = volume["metadata"], plan.annotations()
        if not annotations.items() <= metadata["annotations"].items():
            patch = {"resourceVersion": metadata["resourceVersion"], "annotations": annotations}
            await self._api.patch(PERSISTENT_VOLUMES, "", name, {"metadata": patch})
        # Save the record last: a record that is newer than its volume indicates a restore.
        if plan.record is not None and plan.record != record:
            await asyncio.to_thread(storage.save_volume_metadata, name, plan.record)

    def _is_unused_older_volume(self, volume: PersistentVolume) -> bool:
        """Return whether a volume of an older release has never had a directory on this node."""
        metadata = volume["metadata"]
        if not predates_directory_states(volume) or metadata["name"] in self._used_older_volumes:
            return False
        created_s = datetime.fromisoformat(metadata["creationTimestamp"]).timestamp()
        return self._storage.changed_before_start_s < created_s

    async def _annotate_node_with_orphaned_volumes(self, node: Node | None) -> None:
        """List the directories that have no PersistentVolume in an annotation of the Node."""
        listed = dict(sorted(self._orphans.items())[:_LISTED_ORPHANS_MAX])
        if node is not None and orphaned_volume_directories(node) != listed:
            encoded = msgspec.json.encode(listed).decode() if listed else None
            patch = {"metadata": {"annotations": {ORPHANS: encoded}}}
            await self._api.patch(NODES, "", self._node, patch)


class DesiredVolumeDirectoryState(NamedTuple):
    """Whether a local PersistentVolume's directory should exist, and the metadata to save.

    `generation` is what a restored volume without a directory catches up to, else 0.
    """

    state: VolumeDirectoryState
    record: OnDiskVolumeRecord | None = None
    generation: int = 0

    def annotations(self) -> dict[str, str]:
        """Return what the agent reports in the PersistentVolume."""
        annotations = {STATE: str(self.state)}
        if self.record is not None:
            annotations[GENERATION] = str(self.record.generation)
        elif self.generation:
            annotations[GENERATION] = str(self.generation)
        return annotations


def compute_desired_directory_state(
    volume: PersistentVolume,
    record: OnDiskVolumeRecord | None,
    *,
    exists: bool,
    pod_uid: str = "",
    is_unused: bool = False,
) -> DesiredVolumeDirectoryState:
    """Decide whether a local volume's directory should exist, and which metadata to save.

    `is_unused` means that the node has never had its directory, whatever its state says.
    """
    generation = local_pv_generation_annotation(volume)
    current = to_on_disk_volume_record(volume)
    last = record or replace(current, policy="Delete")
    is_restored = generation < last.generation
    if is_local_pv_data_deletion_requested(volume):
        return DesiredVolumeDirectoryState(
            VolumeDirectoryState.KEPT if exists and is_restored else VolumeDirectoryState.DELETED
        )
    is_same = (current.claim_uid, current.policy) == (last.claim_uid, last.policy)
    # If a restore has undone a Retain or an adoption, an older generation keeps the files safe.
    stays_behind = is_restored and not is_same and current.policy == "Delete"
    if not exists and generation < (newest := last.generation - stays_behind):
        # A restored `Pending` precedes the volume's use. A later `recreate` has this generation.
        return DesiredVolumeDirectoryState(VolumeDirectoryState.MISSING, generation=newest)
    is_pending = is_unused or volume_directory_state(volume) == VolumeDirectoryState.PENDING
    if not exists and not is_pending:
        return DesiredVolumeDirectoryState(VolumeDirectoryState.MISSING)
    if not exists and not pod_uid:
        return DesiredVolumeDirectoryState(VolumeDirectoryState.PENDING)
    if stays_behind:
        return DesiredVolumeDirectoryState(VolumeDirectoryState.PRESENT)
    pod_uid = pod_uid or last.pod_uid
    is_changed = not is_same or pod_uid != last.pod_uid
    generation = max(generation, last.generation) + is_changed
    if not exists and not is_same:
        generation += 1  # So that a `recreate` that stays behind differs from this `Pending`.
    return DesiredVolumeDirectoryState(
        VolumeDirectoryState.PRESENT, replace(current, generation=generation, pod_uid=pod_uid)
    )


class LocalVolumeDirectoryStore:
    """The directories of local-path PersistentVolumes. All methods block, and raise `OSError`.

    In the agent's data directory, `storage/NAME/` holds the files of a volume, and
    `storage-records/NAME.json` its `OnDiskVolumeRecord`.
    """

    def __init__(self, directory: Path) -> None:
        self._volumes = directory / "storage"
        self._records = directory / "storage-records"
        for path in (self._volumes, self._records):
            path.mkdir(parents=True, exist_ok=True)
            path.chmod(0o700)
        # If empty, it may be the mount point of an absent disk, which any pod may have used.
        witnesses = [self._volumes] if self.volume_names() else [self._volumes, directory / "pods"]
        self.changed_before_start_s = max(
            path.stat().st_mtime for path in witnesses if path.exists()
        )
        """The latest time at which an earlier agent may have added or lost a directory."""

    def path(self, name: str) -> Path:
        """Return the directory of a volume."""
        return self._volumes / name

    def volume_names(self) -> set[str]:
        """Return the names of the local volumes that have a directory on this node."""
        paths = self._volumes.glob("*")
        return {path.name for path in paths if _VOLUME_NAME.fullmatch(path.name) and path.is_dir()}

    def create(self, name: str) -> None:
        """Create the empty directory of a local volume."""
        self._volumes.mkdir(mode=0o700, exist_ok=True)
        self.path(name).mkdir()
        self.path(name).chmod(0o777)  # Containers run as any user.
        sync_directory(self._volumes)

    def remove(self, name: str) -> None:
        """Delete a volume's directory and metadata file. Symbolic links are not followed."""
        path = self.path(name)
        if path.is_symlink():
            path.unlink()
        elif mounts := mount_points_below(path):
            raise OSError(errno.EBUSY, f"another file system is mounted at {mounts[0]}")
        elif path.exists():
            # Rename first, so that no pod finds a half-deleted volume after a crash.
            path.rename(self._volumes / f"{_DELETED_PREFIX}{name}")
        self._volume_metadata_file(name).unlink(missing_ok=True)
        self.purge_deleted_volume_directories()

    def purge_deleted_volume_directories(self) -> None:
        """Delete the volume directories that were renamed for deletion."""
        for path in self._volumes.glob(f"{_DELETED_PREFIX}*"):
            shutil.rmtree(path)

    def read_volume_metadata(self, name: str) -> OnDiskVolumeRecord | None:
        """Return the saved metadata of a local volume, None if it is missing or unreadable."""
        try:
            return msgspec.json.decode(
                self._volume_metadata_file(name).read_bytes(), type=OnDiskVolumeRecord
            )
        except (FileNotFoundError, msgspec.DecodeError):
            return None

    def save_volume_metadata(self, name: str, record: OnDiskVolumeRecord) -> None:
        """Replace the metadata file of a local volume."""
        self._records.mkdir(mode=0o700, exist_ok=True)
        replace_file_durably(self._volume_metadata_file(name), msgspec.json.encode(record))

    def _volume_metadata_file(self, name: str) -> Path:
        return self._records / f"{name}.json"
