"""Restores a lost cluster from a backup, as part of its bootstrap.

This happens automatically only if no machine of the cluster has data. The proposer picks the newest
backup, and each machine fetches and verifies it before accepting. An unreachable backup location
blocks the proposal, because it might hold data. For a restore by command, see `restore_orders`.
"""

from __future__ import annotations

import asyncio
import hashlib
import secrets
import shutil
from typing import TYPE_CHECKING

import msgspec
import structlog

from decube.etcd_clusters.backups.manifest import Backup
from decube.etcd_clusters.backups.restore_tool import RestoreTool
from decube.etcd_clusters.backups.retention import reachable_revision, revision_bump
from decube.etcd_clusters.peers.metadata import RestoreSource
from decube.etcd_clusters.process.binary import Version
from decube.etcd_clusters.process.options import InitialCluster
from decube.kit.errors import Conflict, NotFound
from decube.kit.files import replace_file_durably
from decube.kit.presence import path_exists

if TYPE_CHECKING:
    from pathlib import Path

    from decube.etcd_clusters.backups.service import BackupService
    from decube.etcd_clusters.machine.context import ManagerContext
    from decube.etcd_clusters.peers.metadata import RestoreOrder

_log = structlog.get_logger("decube.cluster")


class BackupRestorer:
    """Chooses a backup, downloads it, and restores it into the member's data directory."""

    def __init__(self, context: ManagerContext, backups: BackupService) -> None:
        self._context = context
        self._backups = backups
        self._directory = context.options.directory / "restore"
        self._last_checked: tuple[str, RestoreTool] | None = None

    async def choose_source(self) -> RestoreSource | None:
        """Return the backup to bootstrap from, or None to bootstrap an empty cluster.

        Raises `Conflict` if an administrator must decide, and any storage error.
        """
        if self._context.options.restore == "never":
            return None
        newest = await self._backups.newest()
        if newest is None:
            return None
        if self._context.options.restore == "ask":
            raise Conflict(
                f"no machine has data, and there is a backup of {newest.created_at:%F %T} UTC: "
                "`decube cluster restore` restores it, and with --empty the cluster starts "
                "without data"
            )
        return await self.source(newest)

    async def check(self, backup: Backup, *, repeat: bool) -> None:
        """Test-restore a backup without changing the member. Raises what its restore would.

        That is slow, so without `repeat` the success of the previous check counts.
        """
        binary = self._context.binary
        if backup.etcd_version:
            binary = self._context.binaries.find_for_data(Version.parse(backup.etcd_version))
        tool = await asyncio.to_thread(RestoreTool.find, binary.path)
        if repeat or self._last_checked != (backup.id, tool):
            self._last_checked = None
            await self._backups.try_restore(backup, tool)
            self._last_checked = (backup.id, tool)

    async def source(self, backup: Backup, order: RestoreOrder | None = None) -> RestoreSource:
        """Fetch and verify a backup, and return its checksum and revision bump."""
        checksum = await self._download_backup(backup)
        tool = await self._find_restore_tool()
        if not tool.raises_revision:
            return RestoreSource(backup=backup.id, checksum=checksum)
        now = self._context.clock.now()
        raise_by = revision_bump(backup, now, await self._backups.list())
        if order is not None:  # The backups of the replaced cluster can be on another machine.
            reached = reachable_revision(order.revision, order.given_at, now)
            raise_by = max(raise_by, reached + 1 - backup.revision)
        return RestoreSource(backup=backup.id, checksum=checksum, raise_revision_by=raise_by)

    async def keep(self, backup: Backup) -> None:
        """Fetch the backup of a restore order: the old leader can prune it until it stops."""
        await self.source(backup)
        await asyncio.to_thread(
            replace_file_durably, self._description_path(backup.id), msgspec.json.encode(backup)
        )

    async def restore_alone(self, order: RestoreOrder) -> InitialCluster:
        """Restore the backup that an administrator chose, as a single-member etcd cluster."""
        member = self._context.options.member
        cluster = InitialCluster(
            members={member.name: member.peer_url}, state="new", token=new_token()
        )
        if order.backup:
            try:
                description = self._description_path(order.backup).read_bytes()
                backup = msgspec.json.decode(description, type=Backup)
            except FileNotFoundError:
                backup = await self.find(order.backup)
            await self.restore(cluster, await self.source(backup, order))
        return cluster

    async def find(self, backup_id: str) -> Backup:
        """Return a backup by its id. Raises `NotFound`."""
        for backup in await self._backups.list():
            if backup.id == backup_id:
                return backup
        raise NotFound(
            f"there is no backup {backup_id} in the location of this machine",
            hint="`decube cluster snapshot list` shows the backups",
        )

    async def prepare(self, source: RestoreSource) -> None:
        """Fetch a backup if necessary, and verify its checksum. Raises `Conflict` if it differs."""
        if await self._download_backup(await self.find(source.backup)) != source.checksum:
            raise Conflict(f"the backup {source.backup} differs from that of other machines")

    async def _download_backup(self, backup: Backup) -> str:
        """Download the database of a backup, and return its SHA-256."""
        if backup.etcd_version:
            self._context.binaries.select_for_data(Version.parse(backup.etcd_version))
        database = self._database_path(backup.id)
        if not await asyncio.to_thread(path_exists, database):
            await self._backups.fetch(backup, database)
        return await asyncio.to_thread(_file_sha256, database)

    async def restore(self, cluster: InitialCluster, source: RestoreSource) -> None:
        """Restore a fetched backup into the local data directory, as a member of a new cluster."""
        options = self._context.options
        restored = options.member.directory / "restored"
        await asyncio.to_thread(shutil.rmtree, restored, ignore_errors=True)
        tool = await self._find_restore_tool()
        await tool.restore(
            self._database_path(source.backup),
            restored,
            name=options.member.name,
            initial_cluster=cluster.members,
            token=cluster.token,
            peer_url=options.member.peer_url,
            raise_revision_by=source.raise_revision_by,
        )
        await asyncio.to_thread(self._context.disk.install_restored, restored)
        await asyncio.to_thread(shutil.rmtree, restored, ignore_errors=True)
        await asyncio.to_thread(shutil.rmtree, self._directory, ignore_errors=True)
        _log.warning("restored a backup", id=source.backup)

    async def _find_restore_tool(self) -> RestoreTool:
        return await asyncio.to_thread(RestoreTool.find, self._context.binary.path)

    def _description_path(self, backup_id: str) -> Path:
        return self._directory / f"{backup_id}.json"

    def _database_path(self, backup_id: str) -> Path:
        return self._directory / f"{backup_id}.db"


def new_token() -> str:
    """Return a random `--initial-cluster-token`, which keeps clusters from mixing."""
    return f"decube-{secrets.token_hex(8)}"


def _file_sha256(path: Path) -> str:
    with path.open("rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest()
