"""Creates, lists, fetches, verifies and prunes the backups of one cluster.

Any member can read backups; only the leader creates and deletes them. Storage errors are always
raised and never look like an empty location, because that would bootstrap an empty cluster.
"""

from __future__ import annotations

import asyncio
import shutil
from collections import Counter
from contextlib import aclosing, contextmanager, suppress
from dataclasses import dataclass, field
from datetime import datetime
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple, Protocol

import msgspec
import structlog

from decube.archives.index import UnfinishedChunks
from decube.archives.location.directory import PARTIAL, DirectoryLocation, translate_os_error
from decube.archives.location.earlier import find_earlier_url
from decube.archives.secret_keys import ArchiveKeys, recipients_of
from decube.etcd_clusters.backups.e2d import E2D_ID, E2dFile
from decube.etcd_clusters.backups.manifest import Backup, BackupManifest
from decube.etcd_clusters.backups.retention import expired
from decube.kit.clock import Clock, SystemClock
from decube.kit.disk_reserve import spare_bytes
from decube.kit.errors import Conflict, Damaged, DecubeError, NotFound, Unavailable, system_reason
from decube.kit.ids import Ids, RandomIds
from decube.kit.presence import directory_exists
from decube.kit.retention import Periods
from decube.model.timestamps import rfc3339

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, AsyncIterator, Callable, Iterator, Sequence

    from decube.archives.encryption import DecryptionKeys, Recipients
    from decube.archives.index import ManifestIndex
    from decube.archives.location.history import LocationHistory
    from decube.archives.manifest import Compression
    from decube.etcd_clusters.backups.restore_tool import RestoreTool

VERIFIED: Final = "verified.json"
"""The object in a backup's folder that records a successful trial restore."""
# Chunks without a manifest are deleted after this long without change. An upload can stall for a
# long time.
ABANDONED_AFTER_S: Final = 6 * 3600.0
ABANDONED_LOCALLY_AFTER_S: Final = 600.0
TRIAL: Final = "trial-restore"
_TRIAL_URL: Final = "http://127.0.0.1:2380"

_log = structlog.get_logger("decube.backups")


@dataclass(frozen=True, slots=True)
class BackupStore:
    """The directory or bucket for backups. Only the manager's own directory may be missing."""

    index: ManifestIndex[BackupManifest]
    is_own: bool = False
    e2d: E2dFile | None = None
    history: LocationHistory | None = None


class EncryptingSecret(NamedTuple):
    """A cluster secret with its id."""

    id: str
    secret: str

    def __repr__(self) -> str:
        return f"EncryptingSecret({self.id})"


class ServerBackups(Protocol):
    """What the backups of a DeCube server's etcd share with its snapshots."""

    def store(self, configured: BackupStore) -> BackupStore:
        """Return the location that the cluster uses now."""

    def encrypting_secret(self, url: str) -> EncryptingSecret | None:
        """Return the secret for a new backup in a location, if one encrypts it."""

    def known_secrets(self) -> tuple[str, ...]:
        """Return everything that may decrypt a backup."""


@dataclass(frozen=True, slots=True, kw_only=True)
class BackupOptions:
    """The compression, encryption and retention of backups, and the directory for test restores."""

    scratch: Path
    compression: Compression = "zstd"
    recipients: Recipients | None = None
    load_keys: Callable[[], DecryptionKeys | None] = lambda: None
    retention_count: int = 10
    retention_periods: Periods = field(default_factory=Periods)
    retention_age_s: float = 0.0
    server: ServerBackups | None = None
    clock: Clock = field(default_factory=SystemClock)
    ids: Ids = field(default_factory=RandomIds)


class BackupService:
    """Creates, lists, fetches, verifies and prunes the backups of one cluster."""

    def __init__(self, store: BackupStore, options: BackupOptions) -> None:
        self._configured = self._used = store
        self._e2d = store.e2d
        self._history = store.history
        self._options = options
        self._unfinished = _unfinished_chunks(store, options.clock)
        self._in_use: Counter[str] = Counter()
        self._verify_lock = asyncio.Lock()
        # Only checksums count: the restore tool can also fail for a reason of this machine.
        self._damaged_ids: set[str] = set()
        self._undeletable_ids: set[str] = set()

    @property
    def store(self) -> BackupStore:
        """The current location. That of a server can change at any time."""
        server = self._options.server
        if (store := server.store(self._configured) if server else self._used) is not self._used:
            self._used, self._unfinished = store, _unfinished_chunks(store, self._options.clock)
        return store

    @property
    def _index(self) -> ManifestIndex[BackupManifest]:
        return self.store.index

    def record_location(self) -> None:
        """Remember the location, so that its backups are still found after it has changed."""
        if self._history is not None:
            self._history.record()

    async def create(
        self,
        database: AsyncIterator[bytes],
        *,
        revision: int,
        cluster_id: str,
        etcd_version: str,
        manual: bool = False,
    ) -> Backup:
        """Store the stream of etcd's `Snapshot` RPC as a new backup.

        Raises `Unavailable` for a truncated or corrupt stream, and any storage error. After an
        error there is no backup.
        """
        # An idle manager does not need zstd.
        from decube.etcd_clusters.backups import chunks  # noqa: PLC0415

        await self._require_backup_directory()
        options = self._options
        now = options.clock.now()
        backup_id = self._index.format.new_id(now, options.ids)
        draft = chunks.BackupDraft(backup_id, now, revision, cluster_id, etcd_version, manual)
        index, recipients = self._index, options.recipients
        if options.server and (secret := options.server.encrypting_secret(index.location.url)):
            recipients = await asyncio.to_thread(recipients_of, [secret.secret])
            draft = draft._replace(encryption_secret_id=secret.id)
        with self._protect_from_pruning(backup_id):
            try:
                manifest = await chunks.create_backup(
                    index, draft, database, options.compression, recipients
                )
            except DecubeError:
                await self._require_backup_directory()  # it may be gone
                raise
        return await self._backup_from_manifest(manifest, verified=False)

    async def list(self) -> Sequence[Backup]:
        """List the complete backups, newest first, followed by e2d's snapshot file.

        Damaged backups are logged and skipped, unless there is no other. Storage errors are raised.
        """
        backups = await self._list_decube_backups()
        e2d = await self._e2d.find() if self._e2d is not None else None
        if not backups and e2d is None:
            await self._check_newest_manifest()
        return [*backups, *([e2d] if e2d is not None else [])]

    async def newest(self) -> Backup | None:
        """Return the newest complete backup, or e2d's snapshot file if there is no other.

        Raises `Damaged` or `Unimplemented` if the newest is unreadable, because falling back to an
        older one would silently lose writes. Storage errors are raised.
        """
        backups = await self._list_decube_backups()
        await self._check_newest_manifest()
        if backups:
            # An operator may have set the location in order to restore the cluster that is there.
            latest = next(filter(self._is_in_current_location, backups), backups[0])
            # The revisions of a cluster only grow, but a clock can be wrong.
            cluster = [backup for backup in backups if backup.cluster_id == latest.cluster_id]
            return max(cluster, key=lambda backup: backup.revision)
        return await self._e2d.find() if self._e2d is not None else None

    async def find_intact(self, revision: int, cluster_id: str) -> Backup | None:
        """Return the newest backup of a revision, unless it is known to be damaged.

        An older one does not count, because restores take the newest; nor does one in an earlier
        location. Raises as `newest` does.
        """
        await self._check_newest_manifest()
        for backup in await self._list_decube_backups():
            if (backup.revision, backup.cluster_id) == (revision, cluster_id):
                is_intact = backup.id not in self._damaged_ids
                return backup if is_intact and self._is_in_current_location(backup) else None
        return None

    async def fetch(self, backup: Backup, to: Path) -> None:
        """Download a backup's etcd snapshot to the file `to`, which appears once verified.

        Raises `Damaged`, `Denied` without the right key, `NotFound` if the backup was deleted, and
        any storage error.
        """
        await asyncio.to_thread(_remove_partial_downloads, to)
        with self._protect_from_pruning(backup.id):
            try:
                async with aclosing(self._stream_database(backup)) as pieces:
                    await DirectoryLocation(to.parent).write(to.name, pieces)
            except Damaged:
                self._damaged_ids.add(backup.id)
                raise
        self._damaged_ids.discard(backup.id)

    async def verify(self, backup: Backup, tool: RestoreTool) -> None:
        """Verify a backup's checksums, and test-restore it into a temporary directory.

        Success is recorded next to the backup, except for e2d's snapshot file. Raises the errors of
        `fetch` and `RestoreTool.restore`.
        """
        try:
            await self.try_restore(backup, tool)
        except Damaged:
            if backup.id in self._damaged_ids:
                with suppress(DecubeError):  # Retention must not keep it instead of an intact one.
                    await self._index.location.delete([self._marker_path(backup.id)])
            raise
        if backup.id != E2D_ID:
            record = {"verified_at": rfc3339(self._options.clock.now()), "tool": str(tool.version)}
            content = msgspec.json.encode(record) + b"\n"
            await self._index.location.write(self._marker_path(backup.id), _single_chunk(content))
        _log.info("a backup was verified", id=backup.id, tool=str(tool.version))

    async def try_restore(self, backup: Backup, tool: RestoreTool) -> None:
        """Do the test restore of `verify`, without writing to the location."""
        scratch = self._options.scratch / TRIAL
        async with self._verify_lock:
            try:
                # Remove the leftovers of a killed manager.
                await asyncio.to_thread(shutil.rmtree, scratch, ignore_errors=True)
                await self.fetch(backup, scratch / "database")
                await tool.restore(
                    scratch / "database",
                    scratch / "data",
                    name=TRIAL,
                    initial_cluster={TRIAL: _TRIAL_URL},
                    token=TRIAL,
                    peer_url=_TRIAL_URL,
                )
            finally:
                await asyncio.to_thread(shutil.rmtree, scratch, ignore_errors=True)

    async def remove(self, backup_id: str) -> None:
        """Delete a backup. Raises `Invalid`, `NotFound`, and `Conflict` while it is in use."""
        if self._in_use[backup_id]:
            raise Conflict(f"backup {backup_id} is in use: try again later")
        if not await self._index.delete(backup_id):
            raise NotFound(f"this machine has no backup {backup_id}")

    async def prune(self, cluster_id: str = "") -> int:
        """Delete expired backups, and the remains of unfinished ones; return their number.

        Backups that this process is reading stay until the next call. A damaged one displaces no
        intact one. Those of other clusters stay, because this one may be their copy: with a
        `cluster_id` all others, and else those that are only in earlier locations.
        """
        options = self._options
        listed = await self._list_decube_backups()
        own = {backup.cluster_id for backup in listed if self._is_in_current_location(backup)}
        own = {cluster_id} if cluster_id else own
        backups = [backup for backup in listed if backup.cluster_id in own]
        has_room = await asyncio.to_thread(self._has_room_for, backups[:1])
        removed = len(await self._unfinished.remove_abandoned(lambda: set(self._in_use)))
        for backup in expired(
            backups,
            options.clock.now(),
            count=options.retention_count,
            age_s=options.retention_age_s,
            periods=options.retention_periods if has_room else Periods(),
            damaged=self._damaged_ids,
        ):
            try:
                if not self._in_use[backup.id] and await self._index.delete(backup.id):
                    _log.info("an old backup was deleted", id=backup.id)
                    removed += 1
            except Conflict as error:
                if backup.id not in self._undeletable_ids:
                    _log.warning("an old backup stays", id=backup.id, error=error.message)
                self._undeletable_ids.add(backup.id)
        return removed

    def _has_room_for(self, backups: Sequence[Backup]) -> bool:
        """Return whether more like these fit, so that older hours, days and weeks may stay."""
        if (files := self._index.location.files) is not None:
            with suppress(OSError):
                return spare_bytes(files.path(self._index.root)) >= sum(
                    b.size_bytes for b in backups
                )
        return True

    def _load_keys(self, secret_id: str) -> DecryptionKeys | None:
        if not secret_id:
            return self._options.load_keys()
        server = self._options.server
        return ArchiveKeys(secrets=server.known_secrets() if server else ()).load(secret_id)

    async def _list_decube_backups(self) -> Sequence[Backup]:
        """Return DeCube's own backups that have a readable manifest, newest first."""
        await self._require_backup_directory()
        manifests = await self._index.all()
        if not manifests:
            return []
        stored = {entry.key for entry in await self._index.location.list_objects(self._index.root)}
        return [
            await self._backup_from_manifest(
                manifest, verified=self._marker_path(manifest.id) in stored
            )
            for manifest in manifests
        ]

    async def _check_newest_manifest(self) -> None:
        """Raise an error if the manifest of the newest backup is unreadable."""
        newest = await self._index.newest()
        if (error := newest.unreadable) is None:
            return
        failed = type(error)(
            f"the newest backup in {self._index.location.url} cannot be used: {error.message}"
        )
        previous = newest.manifest.id if newest.manifest else ""
        failed.details = {**error.details, "previous": previous}
        raise failed from error

    def _stream_database(self, backup: Backup) -> AsyncGenerator[bytes]:
        if backup.id == E2D_ID and self._e2d is not None:
            return self._e2d.database(backup)
        from decube.etcd_clusters.backups import chunks  # noqa: PLC0415 - zstd, as above

        return chunks.read_database(self._index, backup, self._load_keys)

    async def _require_backup_directory(self) -> None:
        """Raise `Unavailable` if a directory does not exist: its disk may not be mounted."""
        location = self._index.location
        if self.store.is_own or location.files is None:
            return
        try:
            exists = await asyncio.to_thread(directory_exists, Path(location.url))
        except OSError as error:
            raise translate_os_error("list", Path(location.url), error) from error
        if not exists:
            raise Unavailable(
                f"the directory {location.url} does not exist",
                hint="mount it, or for a new cluster run `decube cluster restore --empty`, which "
                "creates it",
            )

    async def create_directory(self) -> None:
        """Create the backup directory, for a cluster that is deliberately started without data.

        Nothing else creates it, because a missing directory can be an unmounted disk. Raises
        `Unavailable`.
        """
        location = self._index.location
        if location.files is None:
            return
        path = Path(location.url)
        try:
            await asyncio.to_thread(path.mkdir, mode=0o700, parents=True, exist_ok=True)
        except OSError as error:
            raise Unavailable(
                f"cannot create the directory {path} for backups: {system_reason(error)}",
                hint="create it for the user of the manager, or change snapshot.location",
            ) from error

    def _marker_path(self, backup_id: str) -> str:
        return f"{self._index.folder(backup_id)}/{VERIFIED}"

    def _current_url_of(self, backup_id: str) -> str:
        return f"{self._index.location.url}/{self._index.folder(backup_id)}"

    def _is_in_current_location(self, backup: Backup) -> bool:
        return backup.location == self._current_url_of(backup.id)

    async def _backup_from_manifest(self, manifest: BackupManifest, *, verified: bool) -> Backup:
        key = self._index.manifest_key(manifest.id)
        earlier_url = (await find_earlier_url(self._index.location, key)).rpartition("/")[0]
        return Backup(
            id=manifest.id,
            created_at=datetime.fromisoformat(manifest.created_at),
            revision=manifest.revision,
            cluster_id=manifest.cluster_id,
            etcd_version=manifest.etcd_version,
            size_bytes=manifest.size_bytes,
            checksum=manifest.database_checksum,
            location=earlier_url or self._current_url_of(manifest.id),
            verified=verified,
            manual=manifest.manual,
        )

    @contextmanager
    def _protect_from_pruning(self, backup_id: str) -> Iterator[None]:
        """Protect a backup from pruning by this process while it is in use."""
        self._in_use[backup_id] += 1
        try:
            yield
        finally:
            self._in_use[backup_id] -= 1
            self._in_use += Counter()  # removes counts of 0


def _unfinished_chunks(store: BackupStore, clock: Clock) -> UnfinishedChunks:
    abandoned_after_s = ABANDONED_LOCALLY_AFTER_S if store.is_own else ABANDONED_AFTER_S
    return UnfinishedChunks(store.index, clock, abandoned_after_s)


def _remove_partial_downloads(file: Path) -> None:
    """Delete the partial files of a download that a killed manager left behind."""
    if directory_exists(file.parent):
        for sibling in file.parent.iterdir():
            if sibling.name.startswith(f"{file.name}{PARTIAL}"):
                sibling.unlink(missing_ok=True)


async def _single_chunk(content: bytes) -> AsyncIterator[bytes]:
    yield content
