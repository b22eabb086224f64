"""The operations on snapshots, for REST, gRPC and the schedule.

One snapshot is created at a time, and one restored: another request gets a `Conflict` with the id
of the first. A creation is a task of this service and continues if its caller is cancelled. `close`
ends it and removes its chunks.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final, NamedTuple

import msgspec
import structlog

from decube.archives.location.distributed import DistributedLocation
from decube.kit.errors import (
    Closed,
    Conflict,
    Damaged,
    Invalid,
    NotFound,
    Unavailable,
)
from decube.kit.tasks import cancel_and_wait, is_being_cancelled
from decube.model.names import quoted
from decube.model.timestamps import rfc3339
from decube.snapshots.activity import Activities, Activity, progress_of, view_of
from decube.snapshots.damage import DamagedSnapshots
from decube.snapshots.locations import SnapshotIndex
from decube.snapshots.manifest import SNAPSHOT_FORMAT
from decube.snapshots.operations import status_of_activity
from decube.snapshots.reads import SnapshotReads, damaged_manifest_result
from decube.snapshots.tar_archive import archive_size, unpack
from decube.snapshots.types import SnapshotKind, validate_draft
from decube.snapshots.writer import SnapshotWriter

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, AsyncIterator, Callable, Collection, Sequence

    from decube.model.operations import OperationStatus
    from decube.model.recovery import Consequence
    from decube.snapshots.dependencies import SnapshotDependencies, SnapshotOptions
    from decube.snapshots.types import SnapshotProgress, SnapshotVerification, SnapshotView
    from decube.store.types import Revision

PAGE_LIMIT_DEFAULT: Final = 100
PAGE_LIMIT_MAX: Final = 1000
_SEARCHED_PAGES_MAX: Final = 10
_AUTOMATIC_WAIT_S_MAX: Final = 5.0

_log = structlog.get_logger("decube.snapshots")


class SnapshotDraft(msgspec.Struct, frozen=True, kw_only=True):
    """A snapshot to create. The default name contains the time."""

    name: str = ""
    metadata: dict[str, str] = {}
    kind: SnapshotKind = "manual"
    user: str = ""


class SnapshotPage(NamedTuple):
    """Snapshots, newest first. `continue_token` is "" on the last page."""

    snapshots: list[SnapshotView]
    continue_token: str
    unreadable: int


class Download(NamedTuple):
    """A snapshot as a tar stream, with its length."""

    id: str
    size_bytes: int
    content: AsyncGenerator[bytes]


class Snapshots:
    """The snapshot service of one store and one location."""

    def __init__(self, dependencies: SnapshotDependencies, options: SnapshotOptions) -> None:
        self.index = dependencies.index
        self.metrics = dependencies.metrics
        self.owner = dependencies.owner
        self.damaged = DamagedSnapshots(self.index)
        self._source = dependencies.source
        self._clock = dependencies.clock
        self._ids = dependencies.ids
        self._check_role = dependencies.check_role
        self._writer = SnapshotWriter(
            self._source, self.index, options, dependencies.keys, self.owner
        )
        self._activities = Activities()
        self._reads = SnapshotReads(
            dependencies, self._activities, self.damaged, options.identity_file
        )
        self._tasks: dict[asyncio.Task[SnapshotView], Activity] = {}
        self._automatic: asyncio.Task[SnapshotView] | None = None
        self._uploading: set[str] = set()
        self._closed = False

    @property
    def own_ids(self) -> Collection[str]:
        """The ids of the snapshots that this server is writing."""
        creating = {activity.id for activity in self._activities.running("creating")}
        return creating | self._uploading

    async def admit(self, draft: SnapshotDraft) -> tuple[SnapshotView, asyncio.Task[SnapshotView]]:
        """Like `begin`, but a manual snapshot first waits briefly for an automatic one."""
        if draft.kind == "manual":
            await self._wait_for_automatic()
        return self.begin(draft)

    async def _wait_for_automatic(self) -> None:
        """Wait briefly, or a script would fail on the snapshot that follows its backup."""
        if self._automatic is not None and not self._automatic.done():
            await asyncio.wait([self._automatic], timeout=_AUTOMATIC_WAIT_S_MAX)

    def begin(self, draft: SnapshotDraft) -> tuple[SnapshotView, asyncio.Task[SnapshotView]]:
        """Start creating a snapshot. Raises `Invalid`, and `Conflict` while another is created."""
        validate_draft(draft.name, draft.metadata)
        if self._closed:
            raise Closed("the server is stopping")
        self._activities.reject_while("creating")
        now = self._clock.now()
        activity = self._activities.add(
            Activity(
                id=SNAPSHOT_FORMAT.new_id(now, self._ids),
                phase="creating",
                clock=self._clock,
                name=draft.name or f"snapshot-{int(now.timestamp())}",
                kind=draft.kind,
                user=draft.user,
                metadata=draft.metadata,
                created_at=rfc3339(now),
            )
        )
        task = asyncio.create_task(self._create(activity), name=f"snapshot-{activity.id}")
        self._tasks[task] = activity
        if draft.kind == "automatic":
            self._automatic = task
        task.add_done_callback(self._on_creation_done)
        return activity.view(), task

    async def create(self, draft: SnapshotDraft) -> SnapshotView:
        """Create a snapshot and wait for it; see `admit`. A cancelled call does not end it."""
        _, task = await self.admit(draft)
        activity = self._tasks[task]
        try:
            return await asyncio.shield(task)
        except asyncio.CancelledError:
            if self._closed and task.cancelled():
                raise Closed("the server is stopping") from None
            if activity.cancelled_by and task.cancelled() and not is_being_cancelled():
                raise Conflict(f"snapshot {activity.id}: {activity.error}") from None
            raise

    async def cancel(self, status: OperationStatus, user: str) -> None:
        """End a creation, which removes its chunks. Raises `Conflict` if it has ended."""
        for task, activity in self._tasks.items():
            if activity.id == status.id and not task.done():
                if not activity.cancelled_by:  # A second one would interrupt the removal.
                    activity.cancelled_by = user
                    task.cancel()
                await asyncio.wait([task])
                return
        raise Conflict(f"the {status.title} has already ended")

    async def statuses(self, _namespace: str, _id: str) -> Sequence[OperationStatus]:
        """Return the running and recent activities of this server as long operations."""
        return [status_of_activity(activity) for activity in self._activities]

    async def find(self, id_or_name: str) -> str:
        """Return the id of the snapshot with this id or name.

        Raises `NotFound`, `Unavailable` if a server that may have it does not respond, and
        `Invalid` with the ids if several snapshots have that name.
        """
        if SNAPSHOT_FORMAT.is_id(id_or_name):
            return id_or_name
        views = [activity.view() for activity in self._activities.unfinished_creations()]
        views += map(view_of, await self.index.all())
        ids = list(dict.fromkeys(view.id for view in views if view.name == id_or_name))
        if not ids:
            location = self.index.location
            if isinstance(location, DistributedLocation) and (
                servers := location.unreachable_servers()
            ):
                raise Unavailable(
                    f"cannot find the snapshot {quoted(id_or_name)}: "
                    f"server {', '.join(servers)} is unreachable, and may have it",
                    hint="try again when it is back",
                )
            raise self.index.absent_error(
                f"there is no snapshot with the id or name {quoted(id_or_name)}"
            )
        if len(ids) > 1:
            listing = ", ".join(sorted(ids, reverse=True))
            raise Invalid(
                f"{len(ids)} snapshots have the name {quoted(id_or_name)}: use an id ({listing})",
                field="id",
                reason="ambiguous_name",
            )
        return ids.pop()

    async def get(self, snapshot_id: str) -> SnapshotView:
        """Return a snapshot, or an unfinished one of this server. Raises `NotFound`, `Damaged`."""
        snapshot_id = await self.find(snapshot_id)
        activity = self._activities.newest(snapshot_id)
        unfinished = activity if activity in self._activities.unfinished_creations() else None
        # The manifest exists a moment before the creation ends, when a deletion would conflict.
        if unfinished is not None and unfinished.outcome == "running":
            return unfinished.view()
        try:
            return view_of(await self.index.get(snapshot_id), self.damaged.error_of(snapshot_id))
        except NotFound, Unavailable:
            if unfinished is None:
                raise
            return unfinished.view()

    async def list(self, limit: int = 0, continue_token: str = "") -> SnapshotPage:
        """List snapshots, newest first, including this server's running and failed creations."""
        limit = limit or PAGE_LIMIT_DEFAULT
        if not 0 < limit <= PAGE_LIMIT_MAX:
            raise Invalid(f"limit {limit} is not 1 to {PAGE_LIMIT_MAX}", field="limit")
        if continue_token and not SNAPSHOT_FORMAT.is_id(continue_token):
            raise Invalid(
                "continue is not a token of this list: start again without it", field="continue"
            )
        # In this order, a snapshot that is completed during the listing is in one of both.
        unfinished = self._activities.unfinished_creations()
        page = await self.index.page(limit, continue_token)
        views = {
            manifest.id: view_of(manifest, self.damaged.error_of(manifest.id))
            for manifest in page.manifests
        }
        for activity in unfinished:
            is_on_page = not continue_token or activity.id <= continue_token
            is_pending = activity.outcome == "running" or activity.id not in views
            if is_on_page and is_pending and activity.id > page.next_id:
                views[activity.id] = activity.view()
        ids = sorted(views, reverse=True)
        next_token = ids[limit] if len(ids) > limit else page.next_id
        return SnapshotPage([views[name] for name in ids[:limit]], next_token, len(page.unreadable))

    async def list_own(self, limit: int = 0, continue_token: str = "") -> SnapshotPage:
        """Like `list`, without other stores that share the location.

        Pages are joined until one has a restorable snapshot, so the result can exceed `limit`.
        """
        # A failed attempt has no cluster id.
        own = ("", f"{(await self._source.status()).cluster_id:016x}")
        snapshots: list[SnapshotView] = []
        unreadable = 0
        for _ in range(_SEARCHED_PAGES_MAX):
            views, continue_token, omitted = await self.list(limit, continue_token)
            snapshots += (view for view in views if view.cluster_id in own)
            unreadable += omitted
            has_backup = any(view.is_restorable for view in snapshots)
            if has_backup or not continue_token:
                break
        return SnapshotPage(snapshots, continue_token, unreadable)

    def last_failure(self) -> SnapshotView | None:
        """Return the newest failed creation that this server remembers."""
        views = (activity.view() for activity in self._activities.unfinished_creations())
        failed = (view for view in views if view.status == "failed")
        return max(failed, key=lambda view: view.id, default=None)

    async def progress(self, snapshot_id: str) -> SnapshotProgress:
        """Return the progress of the latest operation on a snapshot. Raises `NotFound`."""
        snapshot_id = await self.find(snapshot_id)
        activity = self._activities.newest(snapshot_id)
        if activity is not None and activity.outcome != "completed":
            return activity.progress()
        return progress_of(await self.index.get(snapshot_id))

    async def delete(self, snapshot_id: str) -> bool:
        """Delete a snapshot; return whether it existed. Raises `Conflict` while it is used."""
        try:
            snapshot_id = await self.find(snapshot_id)
        except NotFound:
            return False
        self._activities.reject_while_in_use(snapshot_id)
        if self._reads.is_downloading(snapshot_id):
            raise Conflict(f"snapshot {snapshot_id} is in use (downloading): try again later")
        forgotten = self._activities.forget(snapshot_id)
        existed = await self.index.delete(snapshot_id) or forgotten
        self.damaged.forget(snapshot_id)
        if existed:
            self.metrics.deleted()
        return existed

    async def verify(self, snapshot_id: str, *, user: str = "") -> SnapshotVerification:
        """Read a whole snapshot and check every hash. Raises `NotFound` and `Exhausted`."""
        snapshot_id = await self.find(snapshot_id)
        try:
            manifest = await self.index.get(snapshot_id)
        except Damaged as error:
            return damaged_manifest_result(snapshot_id, error)
        return await self._reads.verify(manifest, user)

    async def preview(
        self, snapshot_id: str, *, skip_hash_check: bool = False
    ) -> Sequence[Consequence]:
        """Return the consequences of a restore for runs and credentials. Raises like `restore`."""
        self._check_role()
        manifest = await self.index.get(await self.find(snapshot_id))
        return await self._reads.preview(manifest, check_hashes=not skip_hash_check)

    async def restore(
        self,
        snapshot_id: str,
        *,
        skip_hash_check: bool = False,
        report: Callable[[Sequence[Consequence]], None] = lambda _: None,
        user: str = "",
    ) -> Revision:
        """Replace the store's data by a snapshot; return the new revision, after a `report`.

        Raises `NotFound`, `Invalid` for a store without this operation, `Conflict` during another
        restore, `Denied` without a key, `NotLeader` on a standby, and `Damaged`. Nothing has
        changed after an error.
        """
        # First: a standby has another location, where the primary's snapshot does not exist.
        self._check_role()
        manifest = await self.index.get(await self.find(snapshot_id))
        return await self._reads.restore(
            manifest, check_hashes=not skip_hash_check, report=report, user=user
        )

    async def download(self, snapshot_id: str) -> Download:
        """Return a snapshot as a tar stream. Raises `NotFound` and `Exhausted`."""
        manifest = await self.index.get(await self.find(snapshot_id))
        return Download(manifest.id, archive_size(manifest), self._reads.packed(manifest))

    async def upload(self, snapshot_id: str, archive: AsyncIterator[bytes]) -> SnapshotView:
        """Store the snapshot of an archive; see `archive.unpack` for its errors."""
        SNAPSHOT_FORMAT.check_id(snapshot_id)
        index = SnapshotIndex(self.index.location)  # The server's location can change meanwhile.
        manifest = await unpack(snapshot_id, archive, index, self._uploading)
        self.damaged.forget(snapshot_id)
        return view_of(manifest)

    async def close(self) -> None:
        """Cancel the snapshot that is being created. Idempotent."""
        self._closed = True
        tasks = tuple(self._tasks)
        await cancel_and_wait(*tasks)

    async def _create(self, activity: Activity) -> SnapshotView:
        try:
            with activity:
                manifest = await self._writer.run(activity)
        except BaseException:
            self.metrics.failed()
            _log.warning(
                "a snapshot failed", id=activity.id, kind=activity.kind, error=activity.error
            )
            raise
        self.metrics.completed(manifest, self._clock.unix_s(), activity.elapsed_s)
        _log.info(
            "snapshot completed",
            id=manifest.id,
            kind=manifest.kind,
            revision=manifest.etcd_revision,
            size_bytes=manifest.size_bytes,
            stored_bytes=manifest.stored_bytes,
            duration_s=round(activity.elapsed_s, 3),
        )
        return view_of(manifest)

    def _on_creation_done(self, task: asyncio.Task[SnapshotView]) -> None:
        activity = self._tasks.pop(task)
        if activity.outcome == "running":  # It was cancelled before its first step.
            activity.fail(asyncio.CancelledError())
        if not task.cancelled():
            # `_create` has logged the error; a task must not end with one that is never read.
            task.exception()
