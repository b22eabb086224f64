"""A snapshot of DeCube starts a real etcd, and a snapshot of etcd starts DeCube."""

from __future__ import annotations

import asyncio
import json
import subprocess
from typing import TYPE_CHECKING

import pytest
from tests.conformance.etcd_files.stores import STEPS, calling, preserved, write_versions
from tests.support.node import EtcdProcess
from tests.support.peers import ETCD_VERSIONS, peer
from tests.support.store.backends import embedded, remote, serving

from decube.store.embedded import EmbeddedOptions, import_etcd_file

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

    from tests.conformance.etcd_files.stores import Preserved
    from tests.support.node import ServerProcess


def run(program: str, *arguments: str) -> str:
    done = subprocess.run(
        [peer(program), *arguments], capture_output=True, text=True, check=False, timeout=60
    )
    assert done.returncode == 0, done.stderr
    return done.stdout


def save(address: str, file: Path) -> Path:
    run("etcdctl", f"--endpoints={address}", "snapshot", "save", str(file))
    return file


def restored_etcd(file: Path, directory: Path, servers: list[ServerProcess]) -> str:
    """Start a real etcd on a snapshot."""
    directory.mkdir()
    etcd = EtcdProcess(directory)
    cluster = [flag for flag in etcd.command if flag.startswith(("--initial", "--data-dir"))]
    run("etcdutl", "snapshot", "restore", str(file), "--name=default", *cluster)
    servers.append(etcd)
    etcd.ensure_started()
    return etcd.etcd_address


async def imported(file: Path, directory: Path) -> Preserved:
    """Read a store that is made of a file of etcd."""
    made = import_etcd_file(file, EmbeddedOptions(log_dir=directory))
    async with embedded(directory) as store, serving(store) as address:
        found = await asyncio.to_thread(preserved, address)
    assert (made.revision, made.leases) == (found.revision, len(found.leases))
    assert made.keys == len(found.keys[found.revision])
    return found


def test_a_snapshot_starts_a_real_etcd(
    tmp_path: Path, fresh_decube: Callable[[], str], servers: list[ServerProcess]
) -> None:
    address = fresh_decube()
    for number, (name, step) in enumerate(STEPS.items()):
        with calling(address) as calls:
            step(calls)
        expected = preserved(address)
        file = save(address, tmp_path / f"{number}.db")
        status = json.loads(run("etcdutl", "snapshot", "status", str(file), "-w", "json"))
        assert status["version"] == "3.7.0"
        etcd = restored_etcd(file, tmp_path / f"restored-{number}", servers)
        assert preserved(etcd) == expected, name


async def test_a_store_that_was_copied_from_etcd_starts_a_real_etcd(
    tmp_path: Path, fresh_etcd: Callable[[], str], servers: list[ServerProcess]
) -> None:
    """All keys of a transaction had the same sub-revision, on which etcdutl panicked."""
    source = fresh_etcd()
    with calling(source) as calls:
        write_versions(calls)
        expected = calls.read().kvs
    async with remote(source) as etcd, etcd.dump() as dump, embedded() as store:
        await store.restore(dump)
        async with serving(store) as address:
            file = await asyncio.to_thread(save, address, tmp_path / "copy.db")
    with calling(restored_etcd(file, tmp_path / "restored", servers)) as calls:
        assert calls.read().kvs == expected


async def test_a_snapshot_of_etcd_makes_a_store(
    tmp_path: Path, fresh_etcd: Callable[[], str]
) -> None:
    address = fresh_etcd()
    for number, (name, step) in enumerate(STEPS.items()):
        with calling(address) as calls:
            step(calls)
        expected = preserved(address)
        file = save(address, tmp_path / f"{number}.db")
        assert await imported(file, tmp_path / f"imported-{number}") == expected, name


@pytest.mark.parametrize("version", ETCD_VERSIONS)
async def test_the_database_of_a_stopped_member_makes_a_store(
    tmp_path: Path, servers: list[ServerProcess], version: str
) -> None:
    etcd = EtcdProcess(tmp_path, version=version)
    servers.append(etcd)
    etcd.ensure_started()
    with calling(etcd.etcd_address) as calls:
        write_versions(calls)
    expected = preserved(etcd.etcd_address)
    etcd.stop()
    file = tmp_path / "etcd" / "member" / "snap" / "db"
    assert await imported(file, tmp_path / "imported") == expected
