"""Snapshots of real servers: restores in place and after a loss, and a kill during a creation."""

from __future__ import annotations

import asyncio
import json
import os
import re
import shutil
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any

import httpx2
import pyrage
import pytest
from tests.support.cli import Cli
from tests.support.clouds.s3 import BUCKET
from tests.support.node import READY_SECONDS_MAX, NodeProcess
from tests.support.store.backends import remote
from tests.support.waiting import WAIT_S_MAX

from decube.kit.errors import Compacted
from decube.store.types import KeyRange, Put, RangeRequest, Revision, Txn, WatchRequest

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

    from tests.support.clouds.s3 import S3Server

    from decube.store.protocol import Store

SNAPSHOTS = "/api/v1/snapshots"
KEYS = KeyRange.prefix(b"test/")
MORE_WRITES = 2_000
WRITERS = 64
KILLS_MAX = 10


def api(node: NodeProcess) -> httpx2.Client:
    return httpx2.Client(base_url=f"http://{node.rest_address}", timeout=WAIT_S_MAX)


def create_snapshot(client: httpx2.Client) -> dict[str, Any]:
    response = client.post(SNAPSHOTS)
    assert response.status_code == 201, response.text
    snapshot: dict[str, Any] = response.json()["snapshot"]
    return snapshot


async def put(store: Store, name: str, value: bytes = b"v") -> Revision:
    return (await store.txn(Txn(success=(Put(f"test/{name}".encode(), value),)))).revision


async def contents(store: Store) -> dict[bytes, bytes]:
    return {kv.key: kv.value for kv in (await store.range(RangeRequest(range=KEYS))).kvs}


async def write_concurrently(store: Store, writes: int) -> Revision:
    """Write a number of revisions concurrently; return the last."""
    numbers = iter(range(writes))

    async def writer() -> Revision:
        last = Revision(0)
        for number in numbers:
            last = await put(store, f"later-{number % 1000}", b"%d" % number)
        return last

    return max(await asyncio.gather(*(writer() for _ in range(WRITERS))))


async def test_a_restore_in_place_ends_watches_as_compacted(node: NodeProcess) -> None:
    node.ensure_started()
    async with remote(node.etcd_address) as store:
        for number in range(100):
            await put(store, f"key-{number}", b"before")
        before = await contents(store)
        with api(node) as client:
            snapshot = create_snapshot(client)
            last = await write_concurrently(store, MORE_WRITES)
            assert last >= MORE_WRITES
            watch = WatchRequest(range=KEYS, start_revision=Revision(last + 1))
            async with store.watch(watch) as batches:
                response = client.post(f"{SNAPSHOTS}/{snapshot['id']}/restore")
                assert response.status_code == 200, response.text
                restored = int(response.json()["restored_revision"])
                with pytest.raises(Compacted) as ended:
                    async with asyncio.timeout(WAIT_S_MAX):
                        await anext(batches)
        assert ended.value.compact_revision == restored > last
        assert await contents(store) == before
        assert await put(store, "after") > restored
        node.kill()
        node.ensure_started()
        assert await contents(store) == {**before, b"test/after": b"v"}


async def test_a_damaged_snapshot_is_not_restored(node: NodeProcess) -> None:
    node.ensure_started()
    async with remote(node.etcd_address) as store:
        await put(store, "key", b"before")
        with api(node) as client:
            snapshot = create_snapshot(client)
            last = await put(store, "key", b"after")
            chunk = node.directory / "data" / "snapshots" / snapshot["id"] / "chunk-0"
            content = bytearray(chunk.read_bytes())
            content[len(content) // 2] ^= 1
            chunk.write_bytes(content)
            watch = WatchRequest(range=KEYS, start_revision=Revision(last + 1))
            async with store.watch(watch) as batches:
                for body in ({}, {"skip_hash_check": True}):
                    response = client.post(f"{SNAPSHOTS}/{snapshot['id']}/restore", json=body)
                    assert response.status_code == 422
                    assert response.json()["error"]["code"] == "damaged"
                    assert "chunk-0" in response.json()["error"]["message"]
                assert await put(store, "key", b"later") == last + 1
                assert (await anext(batches)).revision == last + 1
            assert await contents(store) == {b"test/key": b"later"}
            verified = client.post(f"{SNAPSHOTS}/{snapshot['id']}/verify").json()
            assert verified["valid"] is False
    log = node.log.read_text()
    assert "a snapshot was not restored" in log
    assert "Traceback" not in log


async def test_a_lost_data_directory_is_restored_from_s3(s3: S3Server, tmp_path: Path) -> None:
    location = f"s3://{BUCKET}/prod"
    lost = NodeProcess(tmp_path / "lost", DECUBE_SNAPSHOT_LOCATION=location)
    found = NodeProcess(tmp_path / "found")
    cli = Cli(dict(s3.environment), reason="`restore --from` works on the server's files")
    for process in (lost, found):
        process.directory.mkdir()
    try:
        lost.ensure_started()
        async with remote(lost.etcd_address) as store:
            lease = await store.lease_grant(600)
            await put(store, "key", b"kept")
            await store.txn(Txn(success=(Put(b"test/leased", b"kept", lease.id),)))
            before = await contents(store)
        with api(lost) as client:
            snapshot = create_snapshot(client)
        lost.kill()
        target = found.environment["DECUBE_NODE_DATA_DIR"]
        done = cli("snapshots", "restore", "--from", location, "--data-dir", target)
        assert done.returncode == 0, done.stderr
        assert snapshot["id"] in done.stdout
        again = cli("snapshots", "restore", "--from", location, "--data-dir", target)
        assert again.returncode == 5
        assert "is not empty" in again.stderr
        found.ensure_started()
        async with remote(found.etcd_address) as store:
            assert await contents(store) == before
            status = await store.lease_status(lease.id, with_keys=True)
            assert status.keys == (b"test/leased",)
            assert status.granted_ttl_s == 600
    finally:
        lost.kill()
        found.kill()


async def test_the_restore_of_an_encrypted_snapshot_requires_its_key(
    node: NodeProcess, tmp_path: Path
) -> None:
    key = pyrage.x25519.Identity.generate()
    identity = tmp_path / "key.txt"
    identity.write_text(f"{key}\n")
    node.environment = {
        **node.environment,
        "DECUBE_SNAPSHOT_ENCRYPTION_RECIPIENTS": str(key.to_public()),
    }
    node.ensure_started()
    async with remote(node.etcd_address) as store:
        await put(store, "key", b"in plain sight")
        with api(node) as client:
            path = f"{SNAPSHOTS}/{create_snapshot(client)['id']}"
            rejected = client.post(f"{path}/restore")
            assert rejected.status_code == 403
            error = rejected.json()["error"]
            assert "is encrypted, and there is no key" in error["message"]
            assert "snapshot.encryption.identity_file" in error["details"]["hint"]
    chunks = (node.directory / "data" / "snapshots").rglob("chunk-*")
    assert all(chunk.read_bytes().startswith(b"age-encryption.org/v1") for chunk in chunks)
    node.stop()
    node.environment = {
        **node.environment,
        "DECUBE_SNAPSHOT_ENCRYPTION_IDENTITY_FILE": str(identity),
    }
    next_key = pyrage.x25519.Identity.generate()
    identity.write_text(f"{next_key}\n")
    node.ensure_started()
    # After a change of the key, the intact snapshot was called damaged.
    verify = ("snapshots", "verify", path.rpartition("/")[2], "--address", node.rest_address)
    cli = Cli(reason="the test changes the key files of the server")
    verified = cli(*verify)
    assert verified.returncode == 11, verified.stderr
    assert "damaged" not in verified.stdout + verified.stderr
    assert "further line" in verified.stderr
    identity.write_text(f"{next_key}\n{key}\n")
    assert cli(*verify).returncode == 0
    with api(node) as client:
        assert client.post(f"{path}/restore").status_code == 200

    source = str(node.directory / "data")
    offline = ("snapshots", "restore", "--from", source, "--data-dir")
    without = cli(*offline, str(tmp_path / "without"))
    assert without.returncode == 11
    assert "is encrypted, and there is no key" in without.stderr
    assert "--identity-file" in without.stderr
    with_key = cli(*offline, str(tmp_path / "with"), "--identity-file", str(identity))
    assert with_key.returncode == 0, with_key.stderr


async def test_a_killed_creation_leaves_nothing(node: NodeProcess) -> None:
    node.environment = {**node.environment, "DECUBE_SNAPSHOT_COMPRESSION": "false"}
    node.ensure_started()
    async with remote(node.etcd_address) as store:
        # More than one chunk, so that the server can be killed after the first one.
        for number in range(90):
            await put(store, f"large-{number}", bytes(1 << 20))
    folder = node.directory / "data" / "snapshots"
    begun = await kill_during_creation(node, folder)
    node.ensure_started()
    with api(node) as client:
        assert client.get(SNAPSHOTS).json()["snapshots"] == []
        assert client.get(f"{SNAPSHOTS}/{begun['id']}").status_code == 404
        await wait_until(lambda: not has_chunk(folder))


async def kill_during_creation(node: NodeProcess, folder: Path) -> dict[str, Any]:
    """Kill a server between a chunk and the manifest, which can need several attempts."""
    for _ in range(KILLS_MAX):
        node.ensure_started()
        with api(node) as client:
            begun: dict[str, Any] = client.post(f"{SNAPSHOTS}?wait=false").json()["snapshot"]
            assert begun["status"] == "creating"
            await wait_until(lambda: has_chunk(folder))
            node.kill()
        if not has_manifest(folder):
            return begun
        shutil.rmtree(folder)
    raise AssertionError("the server completed every snapshot before the kill")


def has_chunk(folder: Path) -> bool:
    # `rglob` fails if the server removes a directory meanwhile.
    return any(name.startswith("chunk-") for _, _, names in os.walk(folder) for name in names)


def has_manifest(folder: Path) -> bool:
    return any(folder.rglob("manifest.json"))


async def wait_until(holds: Callable[[], bool]) -> None:
    async with asyncio.timeout(READY_SECONDS_MAX):
        while not holds():  # noqa: ASYNC110 - another process changes the files
            await asyncio.sleep(0.002)


async def test_a_server_that_stops_leaves_no_partial_snapshot(node: NodeProcess) -> None:
    node.ensure_started()
    async with remote(node.etcd_address) as store:
        for number in range(60):
            await put(store, f"large-{number}", bytes(1 << 20))
    folder = node.directory / "data" / "snapshots"
    with api(node) as client:
        assert client.post(f"{SNAPSHOTS}?wait=false").status_code == 202
    assert node.stop() == 0
    # The snapshot was completed before the stop, or it has no manifest.
    completed = {manifest.parent.name for manifest in folder.rglob("manifest.json")}
    node.ensure_started()
    with api(node) as client:
        listed = client.get(SNAPSHOTS).json()["snapshots"]
        assert {snapshot["id"] for snapshot in listed} == completed
        assert all(snapshot["status"] == "completed" for snapshot in listed)


async def test_a_snapshot_and_the_log_restore_a_point_in_time(
    node: NodeProcess, tmp_path: Path
) -> None:
    node.ensure_started()
    async with remote(node.etcd_address) as store:
        await put(store, "key", b"before the snapshot")
        with api(node) as client:
            early = create_snapshot(client)
            await put(store, "key", b"good")
            good = await put(store, "other", b"good")
            between = datetime.now(UTC)  # noqa: TID251 - users also pass the time of a clock
            await put(store, "key", b"a mistake")
            last = await put(store, "other", b"a mistake")
            late = create_snapshot(client)
    assert int(early["etcd_revision"]) < good < last == int(late["etcd_revision"])
    node.kill()
    cli, old = Cli(reason="it restores from files"), str(node.directory / "data")
    common = ("snapshots", "restore", "--from", old, "--log-dir", old, "-o", "json", "--data-dir")
    for name, point in (
        ("by-revision", ("--to-revision", str(good))),
        ("by-time", ("--to-time", between.isoformat())),
    ):
        done = cli(*common, str(tmp_path / name), *point)
        assert done.returncode == 0, done.stderr
        restored = json.loads(done.stdout)
        assert restored["snapshot"] == early["id"]
        assert int(restored["restored_revision"]) == good
    again = NodeProcess(tmp_path, DECUBE_NODE_DATA_DIR=str(tmp_path / "by-time"))
    try:
        again.ensure_started()
        async with remote(again.etcd_address) as store:
            found = await contents(store)
            assert found == {b"test/key": b"good", b"test/other": b"good"}
            assert (await store.status()).revision > last
    finally:
        again.kill()
    far = cli(*common, str(tmp_path / "far"), "--to-revision", str(last + 1000))
    assert far.returncode == 2
    assert f"reaches to revision {last}" in far.stderr
    assert not (tmp_path / "far").exists()
    late_moment = cli(*common, str(tmp_path / "far"), "--to-time", "2999-01-01T00:00:00Z")
    ((shown, suggested),) = re.findall(
        rf"revision {last}, .* \(written at (2\d\d\d-.*Z)\).*(--to-revision \d+) restores",
        late_moment.stderr,
        re.DOTALL,
    )
    assert cli(*common, str(tmp_path / "all"), *suggested.split()).returncode == 0
    # The time was shown in whole seconds, and a restore to it silently dropped the last write.
    assert suggested in cli(*common, str(tmp_path / "far"), "--to-time", shown).stderr
    no_log = cli(
        *common[:5], str(tmp_path), *common[6:], str(tmp_path / "far"), "--to-revision", "2"
    )
    assert (no_log.returncode, "there is no log of a store in" in no_log.stderr) == (3, True)
    before = cli(*common, str(tmp_path / "before"), "--to-revision", "1")
    assert before.returncode == 3
    assert f"no snapshot early enough among 2 in {old}: " in before.stderr
    oldest = f"{early['id']}, has revision {early['etcd_revision']}, {early['created_at']}"
    assert f"the oldest, {oldest}" in before.stderr
    (manifest,) = (node.directory / "data").rglob(f"{late['id']}/manifest.json")
    await asyncio.to_thread(manifest.write_bytes, b"{")
    before = cli(*common, str(tmp_path / "before"), "--to-revision", "1")
    assert "no snapshot early enough among 1 in" in before.stderr
    assert "1 cannot be read" in before.stderr
