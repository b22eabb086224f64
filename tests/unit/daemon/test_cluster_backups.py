"""The backups of a server's etcd follow the cluster's location."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import TYPE_CHECKING

import pytest
from tests.support.etcd.backups import create, database, sent

from decube.config.load import load
from decube.daemon.growth.member import plan_own_member
from decube.etcd_clusters.backups.locations import open_backups
from decube.etcd_clusters.backups.settings import BackupSettings
from decube.installation.server_list import ServerState
from decube.keyring.sources import SecretSources, new_secret
from decube.kit.errors import Denied
from decube.model.joining import Server, ServerList
from decube.snapshots.location_record import continue_in_location

if TYPE_CHECKING:
    from pathlib import Path


async def test_they_move_with_the_location_and_need_the_secret_of_their_time(
    tmp_path: Path,
) -> None:
    settings = load(flags=[("snapshot.encryption.mode", "always", "--set")]).settings
    sources, secret = SecretSources(settings, tmp_path), new_secret()
    sources.secret_file.write_text(secret)
    shared, fetched = tmp_path / "shared", tmp_path / "fetched"
    shared.mkdir()
    own = Server(name="m1", host="10.0.0.1")
    # An installation gives its member the peer secret, which must not encrypt backups.
    state = ServerState(
        own=own, backend="cluster", peer_secret=new_secret(), server_list=ServerList(servers=(own,))
    )
    backups = plan_own_member(settings, state, tmp_path).dependencies.backups
    local = await create(backups, database(seed=1))
    continue_in_location(sources, str(shared), {}, datetime(2026, 1, 1, tzinfo=UTC))
    moved = await create(backups, database(seed=2), revision=8)
    assert moved.location == f"{shared}/etcd/etcd-backups/{moved.id}"
    assert {backup.location for backup in await backups.list()} == {local.location, moved.location}

    sources.secret_file.write_text(f"{new_secret()}\n{secret}\n")
    for seed, backup in enumerate((local, moved), start=1):
        await backups.fetch(backup, fetched)
        assert fetched.read_bytes() == sent(database(seed=seed))
    sources.secret_file.write_text(new_secret())
    with pytest.raises(Denied, match="cluster secrets"):
        await backups.fetch(moved, fetched)


async def test_a_restored_copy_prunes_nothing_of_its_original(tmp_path: Path) -> None:
    backups = open_backups(BackupSettings(retention_count=1), tmp_path, None)
    for revision in (1, 2):
        original = await create(backups, database(), revision)
    assert await backups.prune("c0ffee") == 0
    assert await backups.prune(original.cluster_id) == 1
