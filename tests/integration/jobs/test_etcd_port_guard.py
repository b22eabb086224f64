"""The etcd port of servers that have jobs, while access control is off.

Every user of the machine could delete jobs and runs there, and read the parameters of runs.
"""

from __future__ import annotations

import asyncio
import json
import urllib.error
import urllib.request
from base64 import b64encode
from pathlib import Path
from typing import TYPE_CHECKING

import grpc
import pytest
from tests.support.cli import Cli
from tests.support.etcd.migration import contents
from tests.support.network.tcp_proxy import TcpProxy
from tests.support.node import NodeProcess
from tests.support.pb.etcd.election_pb2_grpc import ElectionStub
from tests.support.replication.replicas import Replicas, wait_until
from tests.support.store.backends import embedded, on_tikv, remote, serving
from tests.support.waiting import WAIT_S_MAX

from decube.access.server_secrets import has_key
from decube.cli.kv.owner import with_owner_token
from decube.config.settings import Settings
from decube.daemon.backends.stores import open_embedded
from decube.kit.errors import Denied, Unavailable
from decube.model.reserved_keys import JOBS_SECRET_KEY
from decube.pb.etcd import election_pb2
from decube.store.remote import RemoteOptions, RemoteStore
from decube.store.types import Delete, KeyRange, Put, RangeRequest, Txn, WatchRequest

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.store.protocol import Store

JOB = b"/decube/jobs/a"
EVERYTHING = RangeRequest(range=KeyRange(b"\0", b"\0"))
GUARDED = "the store has jobs"


def publish(node: NodeProcess, decube: Cli) -> None:
    file = node.directory / "job.json"
    file.write_text('{"name": "a", "command": ["true"]}')
    assert decube("jobs", "create", "-f", str(file)).returncode == 0


def owner_of(node: NodeProcess) -> Cli:
    environment = {"DECUBE_ADDRESS": node.rest_address, "HOME": str(node.directory)}
    return Cli(environment, reason="the subject is a server without access control")


def gateway_status(node: NodeProcess) -> int:
    """Read the job as an anonymous client of the JSON gateway."""
    body = json.dumps({"key": b64encode(JOB).decode()}).encode()
    try:
        with urllib.request.urlopen(
            f"http://{node.etcd_address}/v3/kv/range", body, 60
        ) as response:
            return int(response.status)
    except urllib.error.HTTPError as error:
        error.close()
        return error.code


async def test_the_port_is_guarded_from_the_first_job_to_the_last(node: NodeProcess) -> None:
    node.ensure_started()
    decube = owner_of(node)
    async with remote(node.etcd_address) as stranger:
        assert (await stranger.range(EVERYTHING)).kvs == ()
        async with stranger.watch(WatchRequest(range=KeyRange(JOB))) as batches:
            publish(node, decube)
            with pytest.raises(Denied, match=GUARDED):
                await anext(batches)
        assert gateway_status(node) == 403
        await stranger.put(Put(b"/registry/a", b"of another program"))
        assert decube("jobs", "delete", "a").returncode == 0
        await wait_until(lambda: gateway_status(node) == 200, node.log.read_text)
        assert [kv.key for kv in (await stranger.range(EVERYTHING)).kvs] == [b"/registry/a"]


async def test_the_owner_needs_no_flags(
    node: NodeProcess, tmp_path: Path, fresh_etcd: Callable[[], str]
) -> None:
    node.ensure_started()
    decube = owner_of(node)
    publish(node, decube)
    by_name = node.etcd_address.replace("127.0.0.1", "localhost")
    assert "/decube/jobs/a" in decube("kv", "get", "--prefix", "/decube/", "--keys-only").stdout
    assert '"true"' in decube("kv", "get", JOB.decode(), "--endpoints", by_name).stdout
    assert (tmp_path / "data" / "etcd-token").stat().st_mode & 0o777 == 0o600
    target = fresh_etcd()
    moved = decube("migrate", "--from", by_name, "--to", target, "--yes")
    assert moved.returncode == 0, moved.stderr
    assert JOB in await contents(target)
    assert "NOSPACE" in decube("kv", "alarm", "disarm").stdout


async def test_a_program_that_relays_the_proof_gets_no_token(node: NodeProcess) -> None:
    node.ensure_started()
    async with TcpProxy(node.etcd_address) as proxy:
        direct, relayed = [
            await asyncio.to_thread(with_owner_token, RemoteOptions(endpoints=(address,)))
            for address in (node.etcd_address, proxy.address)
        ]
    assert direct.extra_metadata is not None
    assert relayed.extra_metadata is None


@pytest.mark.parametrize("is_insecure", [False, True])
async def test_runs_of_the_released_version_are_guarded_when_the_port_opens(
    tmp_path: Path, *, is_insecure: bool
) -> None:
    setting = {"DECUBE_ACCESS_INSECURE_OPEN_ROUTES": str(is_insecure).lower()}
    with NodeProcess(tmp_path, **setting) as node:
        store = await open_embedded(Settings(), Path(node.environment["DECUBE_NODE_DATA_DIR"]))
        await store.txn(Txn(success=(Put(b"/decube/finished-runs/1", b"{}"),)))
        await store.close()
        node.start()
        async with remote(node.etcd_address) as stranger:
            assert bool((await stranger.range(EVERYTHING)).kvs) == is_insecure


async def test_a_standby_guards_its_port_and_still_reaches_the_jobs(tmp_path: Path) -> None:
    async with Replicas(tmp_path) as two:
        await asyncio.to_thread(publish, two["a"], owner_of(two["a"]))
        there = owner_of(two["b"])
        await wait_until(
            lambda: there("kv", "get", JOBS_SECRET_KEY.decode()).stdout != "", two.describe
        )
        assert (await asyncio.to_thread(there, "jobs", "list", "-o", "name")).stdout == "job/a\n"
        async with remote(two["b"].etcd_address) as stranger:
            for is_local in (True, False):
                with pytest.raises(Denied, match=GUARDED):
                    await stranger.range(RangeRequest(range=KeyRange(JOB), serializable=is_local))
                everything = RangeRequest(range=EVERYTHING.range, serializable=is_local)
                assert (await stranger.range(everything)).count == 0
            with pytest.raises(Denied, match=GUARDED):
                await stranger.txn(Txn(success=(Delete(KeyRange(JOB)),)))


async def test_an_observer_does_not_get_the_first_job() -> None:
    async with (
        embedded() as store,
        serving(store) as address,
        grpc.aio.insecure_channel(address) as channel,
        asyncio.timeout(WAIT_S_MAX),
    ):
        leaders = ElectionStub(channel).Observe(election_pb2.LeaderRequest(name=b"/decube/jobs"))
        while not store.statistics()["watchers"]:  # noqa: ASYNC110 - there is no event for it
            await asyncio.sleep(0)
        await store.txn(Txn(success=(Put(JOB, b"{}"),)))
        assert [leader async for leader in leaders] == []


async def check_the_first_job_survives(own: Store, stranger: Store) -> None:
    """Publish the first job many times while a client deletes it as often as it can."""
    delete = Txn(success=(Delete(KeyRange(JOB)),))

    async def keep_deleting() -> None:
        while True:
            try:
                await stranger.txn(delete)
            except Denied, Unavailable:
                continue

    clients = [asyncio.create_task(keep_deleting()) for _ in range(8)]
    try:
        for _ in range(100):
            await own.txn(Txn(success=(Put(JOB, b"{}"),)))
            await own.txn(Txn(success=(Put(b"after the waiting deletions", b""),)))
            assert await has_key(own, JOB)
            await own.txn(delete)
    finally:
        for client in clients:
            client.cancel()
        await asyncio.gather(*clients, return_exceptions=True)


async def test_a_deletion_that_meets_the_first_job_is_rejected() -> None:
    async with embedded() as own, serving(own) as address, remote(address) as stranger:
        await check_the_first_job_survives(own, stranger)
    async with on_tikv() as port, remote(port.address) as stranger:
        server = RemoteStore(RemoteOptions(endpoints=(port.address,), identify=port.identify))
        await check_the_first_job_survives(server, stranger)
        await server.close()
