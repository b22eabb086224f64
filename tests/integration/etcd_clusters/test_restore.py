"""Backups of a real etcd are restored by its own program, and start a real etcd again."""

from __future__ import annotations

import asyncio
import hashlib
import itertools
import json
import subprocess
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.etcd.backups import backups_in, e2d_file
from tests.support.node import EtcdProcess
from tests.support.peers import ETCD_VERSIONS, PATIENT_ETCDCTL, etcd_of, peer, restoring_etcd_of
from tests.support.store.snapshots import stream
from tests.support.waiting import WAIT_S_MAX

from decube.etcd_clusters.backups.restore_tool import RestoreTool
from decube.etcd_clusters.process.binary import Version
from decube.kit.errors import AlreadyExists, Damaged, Invalid, NotFound

if TYPE_CHECKING:
    from collections.abc import Callable

    from tests.support.node import ServerProcess

    from decube.etcd_clusters.backups.manifest import Backup
    from decube.etcd_clusters.backups.service import BackupService

    Start = Callable[..., EtcdProcess]

KEYS = {f"key-{number:03}": f"value-{number}" * 50 for number in range(100)}
# The same version, and the next one. 3.6 is built only for `make test-slow`.
VERSIONS = [
    *((version, version) for version in ETCD_VERSIONS),
    *itertools.pairwise(ETCD_VERSIONS),
    ("3.5", "3.7"),
]
URL = "http://127.0.0.1:2380"


def etcdctl(etcd: EtcdProcess, *arguments: str, stdin: str = "") -> str:
    command = [peer("etcdctl"), f"--endpoints={etcd.etcd_address}", *PATIENT_ETCDCTL, *arguments]
    done = subprocess.run(command, input=stdin, capture_output=True, text=True, check=True)
    return done.stdout


def revision(etcd: EtcdProcess) -> int:
    found: Any = json.loads(etcdctl(etcd, "endpoint", "status", "-w=json"))
    return int(found[0]["Status"]["header"]["revision"])


def names(directory: Path, pattern: str) -> list[str]:
    return sorted(path.name for path in directory.glob(pattern))


def keys(etcd: EtcdProcess) -> dict[str, str]:
    lines = etcdctl(etcd, "get", "--prefix", "key-").splitlines()
    return dict(zip(lines[::2], lines[1::2], strict=True))


@pytest.fixture
def start(tmp_path: Path, servers: list[ServerProcess]) -> Start:
    """Return what starts a version of etcd in a directory, on the data that is there."""

    def started(name: str, version: str = "3.7") -> EtcdProcess:
        (tmp_path / name).mkdir(exist_ok=True)
        process = EtcdProcess(tmp_path / name, version=version)
        servers.append(process)
        process.ensure_started()
        return process

    return started


def saved(etcd: EtcdProcess) -> bytes:
    """Write the keys, and return the database as etcd sends it."""
    puts = "".join(f"put {key} {value}\n" for key, value in KEYS.items())
    etcdctl(etcd, "txn", stdin=f"\n{puts}\n\n")
    file = etcd.log.with_name("saved")
    etcdctl(etcd, "snapshot", "save", str(file))
    return file.read_bytes()


async def create(backups: BackupService, database: bytes) -> Backup:
    return await backups.create(
        stream(database, 1 << 15), revision=2, cluster_id="", etcd_version=""
    )


async def restore(tool: RestoreTool, database: Path, to: Path, **options: Any) -> None:  # noqa: ANN401
    flags: dict[str, Any] = {
        "name": "default",
        "initial_cluster": {"default": URL},
        "token": "new",
        "peer_url": URL,
    }
    await tool.restore(database, to, **{**flags, **options})


@pytest.mark.parametrize(("before", "after"), VERSIONS)
async def test_a_restored_backup_starts_the_same_and_a_newer_etcd(
    tmp_path: Path, start: Start, before: str, after: str
) -> None:
    tool = RestoreTool.find(Path(restoring_etcd_of(after)))
    backups = backups_in(tmp_path)
    created = await create(backups, saved(start("before", before)))
    await backups.fetch(created, tmp_path / "file")
    await restore(tool, tmp_path / "file", tmp_path / "after" / "etcd")
    etcd = start("after", after)
    assert keys(etcd) == KEYS
    assert revision(etcd) == 2
    assert etcdctl(etcd, "put", "key-new", "x") == "OK\n"


async def test_a_raised_revision_ends_old_watches(tmp_path: Path, start: Start) -> None:
    """A client that continues from its last revision must notice that the history is another."""
    (tmp_path / "file").write_bytes(saved(start("before")))
    tool = RestoreTool.find(Path(etcd_of("3.7")))
    assert tool.raises_revision
    await restore(tool, tmp_path / "file", tmp_path / "after" / "etcd", raise_revision_by=10**9)
    etcd = start("after")
    assert keys(etcd) == KEYS
    assert revision(etcd) == 10**9 + 2
    with pytest.raises(subprocess.CalledProcessError) as caught:
        etcdctl(etcd, "watch", "--rev=50", "key-000")
    assert "required revision has been compacted" in caught.value.stderr


async def test_a_verified_backup_is_remembered(tmp_path: Path, start: Start) -> None:
    tool = RestoreTool.find(Path(etcd_of("3.7")))
    database = saved(start("before"))
    backups = backups_in(tmp_path / "data", retention_count=1)
    first = await create(backups, database)
    await backups.verify(first, tool)
    others = [await create(backups, database) for _ in range(3)]
    assert await backups.prune() == 2
    again = backups_in(tmp_path / "data")
    assert [(found.id, found.verified) for found in await again.list()] == [
        (others[-1].id, False),
        (first.id, True),
    ]
    assert [path.name for path in (tmp_path / "data").iterdir()] == ["etcd-backups"]


async def test_damage_that_the_hash_does_not_show_is_found(tmp_path: Path, start: Start) -> None:
    """The disk of the etcd that sent the backup can be damaged."""
    tool = RestoreTool.find(Path(etcd_of("3.7")))
    content = bytearray(saved(start("before"))[:-32])
    # Everything after the two meta pages: which pages are free depends on the timing of commits.
    content[8192:] = hashlib.shake_128(b"").digest(len(content) - 8192)
    backups = backups_in(tmp_path / "data")
    created = await create(backups, content + hashlib.sha256(content).digest())
    with pytest.raises(Damaged, match=r"etcdutl 3\.7\.1 cannot restore the backup: panic: "):
        await backups.verify(created, tool)
    newest = await backups.newest()
    assert newest == created
    assert [path.name for path in (tmp_path / "data").iterdir()] == ["etcd-backups"]


async def test_a_snapshot_of_e2d_starts_a_real_etcd(tmp_path: Path, start: Start) -> None:
    database = saved(start("before", "3.4"))
    key = bytes(range(32))
    (tmp_path / "etcd.snapshot").write_bytes(e2d_file(database[:-32], compressed=True, key=key))
    backups = backups_in(tmp_path / "data", key, file=f"file://{tmp_path}/etcd.snapshot")
    newest = await backups.newest()
    assert newest is not None
    tool = RestoreTool.find(Path(etcd_of("3.5")))
    await backups.verify(newest, tool)
    await backups.fetch(newest, tmp_path / "file")
    await restore(tool, tmp_path / "file", tmp_path / "after" / "etcd")
    assert keys(start("after", "3.5")) == KEYS


async def test_a_restore_never_touches_existing_data(tmp_path: Path, start: Start) -> None:
    tool = RestoreTool.find(Path(etcd_of("3.7")))
    (tmp_path / "file").write_bytes(saved(start("before")))
    with pytest.raises(AlreadyExists, match="rename it before a restore"):
        await restore(tool, tmp_path / "file", tmp_path / "before" / "etcd")
    new = tmp_path / "new"
    with pytest.raises(Invalid, match="couldn't find local name"):
        await restore(tool, tmp_path / "file", new, initial_cluster={"other": URL})
    with pytest.raises(NotFound):
        await restore(tool, tmp_path / "absent", new)
    assert names(tmp_path, "new*") == []


async def test_a_cancelled_restore_ends_the_program_and_leaves_no_directory(tmp_path: Path) -> None:
    program = tmp_path / "etcdutl"
    program.write_text(f'#!/bin/sh\nmkdir "{tmp_path}/new.restoring"; exec sleep 100\n')
    program.chmod(0o700)
    (tmp_path / "file").touch()
    tool = RestoreTool(program, Version(3, 7, 1))
    restoring = asyncio.create_task(restore(tool, tmp_path / "file", tmp_path / "new"))
    async with asyncio.timeout(WAIT_S_MAX):
        while not names(tmp_path, "new*"):  # noqa: ASYNC110 - another process creates it
            await asyncio.sleep(0.01)
    restoring.cancel()
    await asyncio.gather(restoring, return_exceptions=True)
    assert restoring.cancelled()
    assert names(tmp_path, "new*") == []


async def test_the_rest_of_a_killed_restore_is_replaced(tmp_path: Path, start: Start) -> None:
    tool = RestoreTool.find(Path(etcd_of("3.7")))
    (tmp_path / "file").write_bytes(saved(start("before")))
    (tmp_path / "new.restoring" / "member" / "snap").mkdir(parents=True)
    await restore(tool, tmp_path / "file", tmp_path / "new")
    assert names(tmp_path, "new*") == ["new"]


def test_an_old_tool_does_not_pretend_to_raise_the_revision(tmp_path: Path) -> None:
    tool = RestoreTool.find(Path(etcd_of("3.5")))
    assert not tool.raises_revision
    with pytest.raises(Invalid, match=r"3\.5\.1 cannot raise the revision"):
        asyncio.run(restore(tool, tmp_path / "file", tmp_path / "new", raise_revision_by=1))


def test_a_tool_of_another_version_is_rejected(tmp_path: Path) -> None:
    """Etcd 3.7 does not start with what etcdctl 3.4 restored."""
    with pytest.raises(Invalid) as caught:
        RestoreTool.find(Path(etcd_of("3.5")), Path(peer("etcdutl")))
    assert "etcd 3.5.1 needs etcdutl 3.5 to restore backups" in caught.value.message
    assert "etcdutl is version 3.7.1" in caught.value.message
    assert "releases/tag/v3.5.1" in str(caught.value.details["hint"])
    with pytest.raises(Invalid, match=r"cannot run .*/absent: no such file"):
        RestoreTool.find(tmp_path / "absent")
