"""Snapshots in the directories of several servers, of which one does not respond."""

from __future__ import annotations

import ssl
from typing import TYPE_CHECKING

import pytest
from tests.support.store.backends import embedded
from tests.support.store.snapshots import service_with_small_chunks
from tools.ports import free_port

from decube.archives.location.directory import DirectoryLocation
from decube.archives.location.distributed import DistributedLocation
from decube.kit.errors import Unavailable
from decube.model.servers import ServerInfo
from decube.peer_files.client import PeerFileClient
from decube.snapshots.service import SnapshotDraft, Snapshots

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path


@pytest.fixture
async def service(tmp_path: Path) -> AsyncIterator[Snapshots]:
    server = ServerInfo(name="second", address="", kubernetes_address=f"127.0.0.1:{free_port()}")
    peer = PeerFileClient(server, ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT))
    location = DistributedLocation(DirectoryLocation(tmp_path), lambda: (peer,))
    async with embedded() as store:
        yield service_with_small_chunks(store, location)


async def test_a_name_is_not_absent(service: Snapshots) -> None:
    """The listing left that server out, so a deletion reported that there is no such snapshot."""
    with pytest.raises(Unavailable, match="server second"):
        await service.delete("nightly")
    await service.create(SnapshotDraft(name="local"))
    assert await service.delete("local")


async def test_an_unfinished_snapshot_hides_no_other(service: Snapshots, tmp_path: Path) -> None:
    """Asking that server for its manifest made listings fail, and so the schedule."""
    unfinished = tmp_path / service.index.folder("snap-20260131T120000000Z-1f2e3d4c")
    unfinished.mkdir(parents=True)
    (unfinished / "chunk").touch()
    await service.create(SnapshotDraft(name="local"))
    assert [view.name for view in (await service.list()).snapshots] == ["local"]
