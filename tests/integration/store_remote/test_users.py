"""A remote store as a user of a real etcd that has authentication enabled."""

from __future__ import annotations

import asyncio
import os
import signal
import subprocess
from typing import TYPE_CHECKING

import grpc
import pytest
from tests.support.cli import Cli
from tests.support.node import EtcdProcess, NodeProcess, ServerProcess
from tests.support.pb.etcd.rpc_pb2_grpc import AuthStub, KVStub
from tests.support.peers import PATIENT_ETCDCTL, peer
from tests.support.store.backends import when_available
from tests.support.users import logged_in, turn_on_access_control
from tests.support.waiting import WAIT_S_MAX, pause, wait_until

from decube.kit.errors import Denied, Unauthenticated, Unavailable
from decube.pb.etcd import rpc_pb2 as rpc
from decube.store.remote import Credentials, RemoteOptions, RemoteStore
from decube.store.types import KeyRange, Put, RangeRequest, Txn, WatchRequest

if TYPE_CHECKING:
    from pathlib import Path

ROOT = Credentials(username="root", password="root's own")  # noqa: S106 - of a test's etcd
ALICE = Credentials(username="alice", password="alice's own")  # noqa: S106
TOKEN_TTL_S = 1


@pytest.fixture
def etcd(tmp_path: Path, servers: list[ServerProcess]) -> EtcdProcess:
    """Start an etcd with users and short-lived tokens, and with authentication disabled.

    The user alice can only use keys that begin with `a`.
    """
    # With the default cost, a busy machine needs longer for a password than short limits allow.
    process = EtcdProcess(tmp_path, f"--auth-token-ttl={TOKEN_TTL_S}", "--bcrypt-cost=4")
    servers.append(process)
    process.ensure_started()
    for command in (
        ("user", "add", f"root:{ROOT.password}"),
        ("user", "grant-role", "root", "root"),
        ("role", "add", "a"),
        ("role", "grant-permission", "a", "readwrite", "a", "b"),
        ("user", "add", f"alice:{ALICE.password}"),
        ("user", "grant-role", "alice", "a"),
    ):
        etcdctl(process.etcd_address, *command)
    return process


@pytest.fixture
def address(etcd: EtcdProcess) -> str:
    """Enable authentication."""
    etcdctl(etcd.etcd_address, "auth", "enable")
    return etcd.etcd_address


def etcdctl(address: str, *command: str) -> None:
    line = [peer("etcdctl"), f"--endpoints={address}", *PATIENT_ETCDCTL, *command]
    subprocess.run(line, check=True, capture_output=True, timeout=30)


def etcdctl_as_root(address: str, *command: str) -> None:
    etcdctl(address, f"--user=root:{ROOT.password}", *command)


async def connect(address: str, credentials: Credentials | None) -> RemoteStore:
    options = RemoteOptions(
        endpoints=(address,), credentials=credentials, request_timeout_s=WAIT_S_MAX
    )
    return await RemoteStore.connect(options)


async def put(store: RemoteStore, key: bytes) -> None:
    await store.txn(Txn(success=(Put(key, b"1"),)))


async def wait_until_tokens_expire(address: str) -> None:
    """Wait until etcd has removed a new token, and so all earlier ones."""
    async with grpc.aio.insecure_channel(address) as channel:
        request = rpc.AuthenticateRequest(name=ROOT.username, password=ROOT.password)
        token = (await AuthStub(channel).Authenticate(request)).token
        async with asyncio.timeout(WAIT_S_MAX):
            while True:
                # Each use extends the token, so the pause is longer than its TTL.
                await asyncio.sleep(2.5 * TOKEN_TTL_S)
                call = KVStub(channel).Range(
                    rpc.RangeRequest(key=b"a"), metadata=(("token", token),)
                )
                if await call.details() == "etcdserver: invalid auth token":
                    return


async def test_a_user_has_the_permissions_of_its_role(address: str) -> None:
    store = await connect(address, ALICE)
    try:
        await put(store, b"a1")
        with pytest.raises(Denied):
            await put(store, b"b1")
    finally:
        await store.close()


async def test_a_wrong_password_and_no_user_are_rejected(address: str) -> None:
    wrong = Credentials(username="alice", password="guess")  # noqa: S106
    with pytest.raises(Unauthenticated, match="invalid user ID or password") as rejected:
        await put(await connect(address, wrong), b"a1")
    shown = repr(RemoteOptions(endpoints=(address,), credentials=wrong))
    assert "guess" not in repr(rejected.value) + shown
    with pytest.raises(Unauthenticated, match="user name is empty"):
        await put(await connect(address, None), b"a1")


async def test_an_expired_token_is_renewed_without_failed_calls(address: str) -> None:
    store = await connect(address, ROOT)
    try:
        request = WatchRequest(range=KeyRange.prefix(b"a"))
        async with store.watch(request) as batches:
            await put(store, b"a1")
            await wait_until_tokens_expire(address)
            # A write is sent again only if etcd certainly did not execute it.
            await put(store, b"a2")
            lease = await store.lease_grant(60)
            assert await store.lease_keep_alive(lease.id) > 0
            keys: list[bytes] = []
            async with asyncio.timeout(WAIT_S_MAX):
                while len(keys) < 2:
                    keys += [event.kv.key for event in (await anext(batches)).events]
            assert keys == [b"a1", b"a2"]
        found = await store.range(RangeRequest(range=KeyRange.prefix(b"a")))
        assert [kv.key for kv in found.kvs] == [b"a1", b"a2"]
    finally:
        await store.close()


async def test_a_new_watch_renews_an_expired_token(address: str) -> None:
    store = await connect(address, ROOT)
    try:
        await put(store, b"a1")
        await wait_until_tokens_expire(address)
        request = WatchRequest(range=KeyRange.prefix(b"a"))
        async with asyncio.timeout(WAIT_S_MAX), store.watch(request) as batches:
            await put(store, b"a2")
            assert (await anext(batches)).events[0].kv.key == b"a2"
    finally:
        await store.close()


async def test_a_user_of_an_etcd_without_authentication_continues_without_it(
    etcd: EtcdProcess, caplog: pytest.LogCaptureFixture
) -> None:
    """The store failed with `authentication is not enabled`, and the server did not start."""
    store = await connect(etcd.etcd_address, ALICE)
    try:
        await put(store, b"b1")
        await put(store, b"b2")
        lease = await store.lease_grant(60)
        assert await store.lease_keep_alive(lease.id) > 0
    finally:
        await store.close()
    # grpc.aio also logs errors about event loops of earlier tests.
    logged = [record.message for record in caplog.records if record.name == "decube.store"]
    assert logged == ["etcd has authentication disabled: continuing without the user alice"]


async def test_authentication_can_be_enabled_and_disabled_at_runtime(etcd: EtcdProcess) -> None:
    store = await connect(etcd.etcd_address, ALICE)
    try:
        await put(store, b"b1")
        etcdctl(etcd.etcd_address, "auth", "enable")
        await put(store, b"a1")
        with pytest.raises(Denied):
            await put(store, b"b1")
        request = WatchRequest(range=KeyRange.prefix(b"a"))
        async with asyncio.timeout(WAIT_S_MAX), store.watch(request) as batches:
            await put(store, b"a2")
            assert (await anext(batches)).events[0].kv.key == b"a2"
        etcdctl_as_root(etcd.etcd_address, "auth", "disable")
        await put(store, b"b1")
        request = WatchRequest(range=KeyRange.prefix(b"b"))
        async with asyncio.timeout(WAIT_S_MAX), store.watch(request) as batches:
            await put(store, b"b2")
            assert (await anext(batches)).events[0].kv.key == b"b2"
        lease = await store.lease_grant(60)
        assert await store.lease_keep_alive(lease.id) > 0
    finally:
        await store.close()


async def test_a_watch_opened_before_authentication_was_enabled_continues_or_resumes(
    etcd: EtcdProcess,
) -> None:
    store = await connect(etcd.etcd_address, ALICE)
    try:
        request = WatchRequest(range=KeyRange.prefix(b"a"))
        async with asyncio.timeout(WAIT_S_MAX), store.watch(request) as batches:
            etcdctl(etcd.etcd_address, "auth", "enable")
            await put(store, b"a1")
            assert (await anext(batches)).events[0].kv.key == b"a1"
    finally:
        await store.close()


async def test_a_user_that_etcd_rejects_at_runtime_is_an_outage(address: str) -> None:
    """A client of DeCube's APIs got 401, although its own credentials were correct."""
    store = await connect(address, ALICE)
    try:
        await put(store, b"a1")
        etcdctl_as_root(address, "user", "delete", "alice")
        with pytest.raises(Unavailable, match="does not accept the user"):
            await put(store, b"a1")
    finally:
        await store.close()


async def test_with_authentication_an_etcd_that_does_not_respond_is_an_outage(
    address: str, etcd: EtcdProcess
) -> None:
    """Renewing a lease raised `InvalidStateError`, which ended the leading server."""
    options = RemoteOptions(endpoints=(address,), credentials=ROOT, request_timeout_s=0.5)
    store = RemoteStore(options)
    try:
        lease = await when_available(lambda: store.lease_grant(600))
        pause(etcd.pid)
        try:
            for _ in range(3):
                with pytest.raises(Unavailable):
                    await store.lease_keep_alive(lease.id)
                with pytest.raises(Unavailable):
                    await put(store, b"a1")
        finally:
            os.kill(etcd.pid, signal.SIGCONT)
        assert await when_available(lambda: store.lease_keep_alive(lease.id)) > 0
    finally:
        await store.close()


def test_a_server_uses_the_user_of_its_settings(
    address: str, tmp_path: Path, servers: list[ServerProcess]
) -> None:
    etcdctl_as_root(address, "user", "grant-role", "alice", "root")
    settings = {
        "DECUBE_STORE_BACKEND": "etcd",
        "DECUBE_STORE_ENDPOINTS": address,
        "DECUBE_STORE_USERNAME": ALICE.username,
        "DECUBE_STORE_PASSWORD": ALICE.password,
    }
    directory = tmp_path / "node"
    directory.mkdir()
    node = NodeProcess(directory, **settings)
    servers.append(node)
    node.ensure_started()
    turn_on_access_control(node)
    cli = logged_in(node, "edit")
    assert cli("pods", "create", "web").returncode == 0
    etcdctl_as_root(address, "user", "delete", "alice")
    wait_until(lambda: "does not accept the user" in cli("status").stdout, "the status says why")
    assert node.stop() == 0
    shown = Cli(settings, reason="it needs no server")("config", "show")
    assert ALICE.password not in node.last_output() + shown.stdout

    wrong = {"DECUBE_NODE_DATA_DIR": str(directory), "DECUBE_STORE_PASSWORD": "guess"}
    rejected = Cli({**settings, **wrong}, reason="it starts a server")("up")
    assert rejected.returncode == 10
    assert "invalid user ID or password" in rejected.stderr
