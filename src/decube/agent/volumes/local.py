"""Reconciles the directories of the built-in local-path provisioner with their PersistentVolumes.

`kube/local_volumes.py` describes the protocol. A directory without a PersistentVolume is an
orphan: it is reported, and stays until an administrator adopts or removes it. A deleted volume goes
to the trash (`trash.py`), and returns from there if a PersistentVolume asks for it.

A volume of an older release has no state that tells an unused one from one whose files are lost. It
counts as unused only if this node's storage has not changed since the volume was created.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from datetime import datetime
from typing import TYPE_CHECKING, Final, NamedTuple
from weakref import WeakValueDictionary

import msgspec
from msgspec.structs import replace

from decube.agent.disk_images.reports import report_on
from decube.agent.disk_images.support import find_obstacle
from decube.agent.node_state.problems import ORPHANED_VOLUMES, VOLUMES_DEGRADED, NodeProblemType
from decube.agent.references import PodConfigError
from decube.agent.volumes.directories import LocalVolumeDirectoryStore
from decube.agent.volumes.trash import VolumeTrash
from decube.client.kubernetes.informer import Informer, SharedInformer
from decube.kit.errors import Conflict, DecubeError, NotFound, system_reason
from decube.kit.tasks import wait_at_most
from decube.kube.deleted_volumes import DELETED_COUNT
from decube.kube.deleted_volumes.deletions import claim_deletion_of, keep_s_of_volume
from decube.kube.kinds import NODES, PERSISTENT_VOLUMES
from decube.kube.local_volumes import (
    GENERATION,
    MOVING,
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
from decube.kube.metadata import annotations_of
from decube.kube.volume_kinds import is_disk_image, limit_bytes_of

if TYPE_CHECKING:
    from collections.abc import Mapping
    from pathlib import Path

    from decube.agent.events import NodeEventRecorder
    from decube.agent.node_state.problems import NodeProblemTracker
    from decube.client.kubernetes.client import KubernetesClient
    from decube.kit.clock import Clock
    from decube.kube.api import Node, PersistentVolume
    from decube.kube.metadata import ObjectKey

_SCAN_INTERVAL_S: Final = 10.0
_CONFLICTS_MAX: Final = 5
_LISTED_ORPHANS_MAX: Final = 300
"""Keeps the Node's annotations below their limit of 256 KiB."""
_ORPHANED: Final = NodeProblemType(ORPHANED_VOLUMES, "OrphanedVolumeDirectory")
_MISSING: Final = NodeProblemType(VOLUMES_DEGRADED, "VolumeDirectoryMissing")
_FAILED: Final = NodeProblemType(VOLUMES_DEGRADED, "VolumeDirectoryFailed")
_MISSING_REMEDY: Final = "put the files back, or start empty with `decube volumes recreate NAME`"
_ORPHAN_REMEDY: Final = "see `decube volumes list`, then `adopt` or `remove`"


class LocalPathVolumeManager:
    """Creates, deletes and reports the directories of this node's local-path PersistentVolumes."""

    def __init__(  # noqa: PLR0913 - its dependencies
        self,
        api: KubernetesClient,
        node: str,
        directory: Path,
        problems: NodeProblemTracker,
        *,
        events: NodeEventRecorder,
        clock: Clock,
    ) -> None:
        self._api = api
        self._node = node
        self.storage = LocalVolumeDirectoryStore(directory)
        self._problems = problems
        self._informer = Informer(
            api, PERSISTENT_VOLUMES, {"labelSelector": f"{NODE_LABEL}={node}"}
        )
        self._locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()
        self._dirty: set[str] = set()
        self._changed, self._has_listed = asyncio.Event(), asyncio.Event()
        self.trash = VolumeTrash(self.storage, events, clock, self._changed.set)
        self._orphans: dict[str, OnDiskVolumeRecord] = {}
        self._missing: dict[str, str] = {}
        self._failures: dict[str, str] = {}
        self._used_older_volumes: set[str] = set()
        """Those with a directory since this process started, in case their report fails."""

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

    @property
    def watched_volumes(self) -> Mapping[ObjectKey, PersistentVolume]:
        """The PersistentVolumes of this node, as far as the servers have sent them."""
        return self._informer.objects

    def volume_directory_exists(self, name: str) -> bool:
        """Return whether a volume has a directory, or a disk image."""
        return self.storage.exists(name)

    def existing_volume_directory(self, name: str) -> Path:
        """Return a volume's directory. Raises `PodConfigError` if it is missing or unmounted."""
        path = self.storage.path(name)
        if not self.volume_directory_exists(name):
            remedy = _MISSING_REMEDY.replace("NAME", name)
            raise PodConfigError(f"the directory {path} of the volume is missing: {remedy}")
        if not self.storage.images.is_image(name):
            return path
        try:
            return path.resolve(strict=True)
        except OSError as error:
            message = f"the disk image of the volume {name} is not mounted: see `decube why`"
            raise PodConfigError(message) from error

    def volumes(self) -> list[PersistentVolume]:
        """Return the PersistentVolumes of this node, as last seen."""
        return list(self._informer.objects.values())

    def reconcile_soon(self, name: str) -> None:
        """Look at a volume again, because something has changed on the disk."""
        self._dirty.add(name)
        self._changed.set()

    async def run(self, nodes: SharedInformer[Node]) -> None:
        """Reconcile the directories of local volumes until cancelled. Raises `Unauthenticated`."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._watch_persistent_volumes(), name="watched-volumes")
            tasks.create_task(self.trash.run(), name="deleted-volumes")
            await self._rescan_trash()  # Space may be needed while no server responds.
            await self._has_listed.wait()
            while True:
                self._changed.clear()
                await self._reconcile_changed_volumes()
                with suppress(DecubeError):  # The next pass retries.
                    await self._annotate_node(nodes.objects.get(("", self._node)))
                await wait_at_most(self._changed.wait(), _SCAN_INTERVAL_S)

    async def _watch_persistent_volumes(self) -> None:
        async for changes in self._informer.changes():
            self._dirty.update(name for (_, name), _ in changes)
            self._has_listed.set()
            self._changed.set()

    async def _reconcile_changed_volumes(self) -> None:
        """Reconcile the PersistentVolumes that have changed or disagree with their directories."""
        on_disk = await asyncio.to_thread(self.storage.volume_names)
        volumes = self._informer.objects.items()
        present = {
            name
            for (_, name), volume in volumes
            if volume_directory_state(volume) == VolumeDirectoryState.PRESENT
        }
        dirty = self._dirty | (on_disk ^ (present | self._orphans.keys()))
        self._dirty, self._failures = set(), {}
        await self._rescan_trash()
        for name in sorted(dirty):
            try:
                await self._reconcile_volume(name)
            except DecubeError:  # An unreachable API server is not a node problem.
                self._dirty.add(name)
            except OSError as error:
                self._dirty.add(name)
                self._failures[name] = system_reason(error)
        try:
            await asyncio.to_thread(self.storage.purge_deleted_volume_directories)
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

    async def _rescan_trash(self) -> None:
        try:
            await self.trash.rescan()
        except OSError as error:
            self._failures[str(error.filename)] = system_reason(error)
        self._failures |= self.trash.failures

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
        storage = self.storage
        if volume is not None and not self.volume_directory_exists(name):
            await self._take_back_from_trash(name, volume)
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
            await self._delete_directory(name, volume, record)
        elif plan.state == VolumeDirectoryState.PRESENT and not exists:
            await self._create_volume(name, volume)
        elif plan.state == VolumeDirectoryState.MISSING:
            self._missing[name] = f"{storage.path(name)} is missing"
        metadata, annotations = volume["metadata"], plan.annotations()
        annotations |= await self._mount_and_grow(name, volume)
        if not annotations.items() <= metadata["annotations"].items():
            patch = {"resourceVersion": metadata["resourceVersion"], "annotations": annotations}
            await self._api.patch(PERSISTENT_VOLUMES, "", name, {"metadata": patch})
        # Save the record last: a record that is newer than its volume indicates a restore.
        if plan.record is not None and plan.record != record:
            await asyncio.to_thread(storage.save_volume_metadata, name, plan.record)

    async def _create_volume(self, name: str, volume: PersistentVolume) -> None:
        """Create an empty volume. The monitor of disk images reports a directory in their place."""
        storage = self.storage
        if is_disk_image(volume) and not await asyncio.to_thread(find_obstacle):
            path, limit_bytes = storage.path(name), limit_bytes_of(volume)
            await asyncio.to_thread(storage.images.create, path, limit_bytes)
        else:
            await asyncio.to_thread(storage.create, name)

    async def _mount_and_grow(self, name: str, volume: PersistentVolume) -> dict[str, str]:
        """Give a disk image the size that its volume has, and return the annotations to report."""
        images = self.storage.images
        is_kept = self.volume_directory_exists(name) and not is_local_pv_data_deletion_requested(
            volume
        )
        if not is_kept or not images.is_image(name):
            return {}
        await asyncio.to_thread(images.mount, name)
        try:
            if is_disk_image(volume):
                await asyncio.to_thread(images.grow, name, limit_bytes_of(volume))
        except OSError as error:  # Its pods start all the same.
            self._dirty.add(name)
            self._failures[name] = f"cannot grow: {system_reason(error)}"
            return {}
        return report_on(images, volume)

    async def _take_back_from_trash(self, name: str, volume: PersistentVolume) -> None:
        """Return a deleted directory to its volume: after an undelete, or a restore of the store.

        A request to erase it takes it back too, so that its generation is checked.
        """
        if not is_local_pv_data_deletion_requested(volume) or not _keep_s(volume):
            await self.trash.rescan()  # A pod can ask before the first scan.
            await self.trash.take_back(name)

    async def _delete_directory(
        self, name: str, volume: PersistentVolume, record: OnDiskVolumeRecord | None
    ) -> None:
        keep_s = _keep_s(volume)
        if not keep_s or not self.volume_directory_exists(name):
            await asyncio.to_thread(self.storage.remove, name)
            return
        last = replace(to_on_disk_volume_record(volume), pod_uid=record.pod_uid if record else "")
        await self.trash.add(name, last, claim_deletion_of(volume), keep_s)
        with suppress(DecubeError):  # Before the volume goes, so that it is always listed.
            patch = {"metadata": {"annotations": {DELETED_COUNT: str(len(self.trash))}}}
            await self._api.patch(NODES, "", self._node, patch)

    def _is_unused_older_volume(self, volume: PersistentVolume) -> bool:
        """Return whether a volume of an older release has never had a directory on this node."""
        metadata = volume["metadata"]
        if not predates_directory_states(volume) or metadata["name"] in self._used_older_volumes:
            return False
        created_s = datetime.fromisoformat(metadata["creationTimestamp"]).timestamp()
        return self.storage.changed_before_start_s < created_s

    async def _annotate_node(self, node: Node | None) -> None:
        """List the orphans, and count the deleted volumes, in annotations of the Node."""
        if node is None:
            return
        changes: dict[str, str | None] = {}
        listed = dict(sorted(self._orphans.items())[:_LISTED_ORPHANS_MAX])
        if orphaned_volume_directories(node) != listed:
            changes[ORPHANS] = msgspec.json.encode(listed).decode() if listed else None
        count = str(len(self.trash)) if len(self.trash) else None
        if annotations_of(node).get(DELETED_COUNT) != count:
            changes[DELETED_COUNT] = count
        if changes:
            await self._api.patch(NODES, "", self._node, {"metadata": {"annotations": changes}})


def _keep_s(volume: PersistentVolume) -> float:
    """Return how long a volume stays in the trash. The copy of an unfinished move does not."""
    was_bound = "uid" in (volume["spec"].get("claimRef") or {})
    is_unused_copy = MOVING in annotations_of(volume) and not was_bound
    return 0.0 if is_unused_copy else keep_s_of_volume(volume)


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
