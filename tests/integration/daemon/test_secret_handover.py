"""Servers that share one key file agree on the cluster secret, and nobody else gets it."""

from __future__ import annotations

import asyncio
import os
from contextlib import ExitStack
from typing import TYPE_CHECKING

import pyrage
import pytest
from tests.support.node import EtcdProcess
from tests.support.old_release import extract_old_program
from tests.support.orchestrator.server import Orchestrator
from tests.support.replication.replicas import Replicas
from tests.support.store.backends import embedded
from tests.support.users import as_owner, logged_in
from tests.support.waiting import wait_until

from decube.config.secret_file import SecretLines
from decube.config.settings import Settings
from decube.keyring import handover
from decube.keyring import row as rows
from decube.keyring.handover import PREFIX, SecretHandover
from decube.keyring.keys import Keys
from decube.keyring.sources import (
    IDENTITY_FILE,
    JOBS_FILE,
    SECRET_FILE,
    SecretSources,
    derive_cluster_secret,
    read_secret_lines,
    write_secrets,
)
from decube.kit.tasks import cancel_and_wait
from decube.store.types import KeyRange, Put, RangeRequest, Revision, Txn, WatchRequest

if TYPE_CHECKING:
    from pathlib import Path

    from tools.servers import NodeProcess

    from decube.store.protocol import Store

JOB = '{"name": "j", "command": ["true"], "env_vars": {"secrets": [{"name": "KEY"}]}}'
KEY = "k" * 40
OLD_KEY = "o" * 40


def secret_of(server: NodeProcess) -> str:
    file = server.directory / "data" / SECRET_FILE
    return read_secret_lines(file).confirmed[0] if file.exists() else ""


def write_key_files(directory: Path, *, identity: str = "", jobs: str = "") -> SecretSources:
    (directory / IDENTITY_FILE).parent.mkdir(mode=0o700, parents=True)
    for name, key in ((IDENTITY_FILE, identity), (JOBS_FILE, jobs)):
        if key:
            (directory / name).write_text(key)
    return SecretSources(Settings(), directory)


@pytest.mark.slow
def test_servers_of_one_etcd_with_different_key_files_are_upgraded(tmp_path: Path) -> None:
    """The second one exited with 29 until its owner had copied the secret."""
    old_program = extract_old_program(tmp_path)
    with ExitStack() as stack:
        etcd = stack.enter_context(EtcdProcess(tmp_path))
        etcd.ensure_started()
        settings = {"DECUBE_STORE_BACKEND": "etcd", "DECUBE_STORE_ENDPOINTS": etcd.etcd_address}
        servers = {}
        for name in ("a", "b"):
            (tmp_path / name / "data").mkdir(mode=0o700, parents=True)
            (tmp_path / name / "data" / JOBS_FILE).write_text(KEY)
            server = servers[name] = stack.enter_context(Orchestrator(tmp_path / name, **settings))
            program, server.command[0] = server.command[0], str(old_program)
            server.ensure_started()
            server.kubectl("create", "secret", "generic", name, f"--from-literal=by={name}")
            server.command[0] = program
        for server in servers.values():
            server.stop()
        for server in servers.values():
            server.ensure_started()
        assert secret_of(servers["a"]) == secret_of(servers["b"])
        template = "go-template={{range .items}}{{.data.by | base64decode}}{{end}}"
        assert servers["b"].kubectl("get", "secrets", "-o", template) == "ab"


async def test_a_standby_gets_the_secret_of_its_primary(tmp_path: Path) -> None:
    """It stopped as soon as it had replicated the keyring."""
    replicas = Replicas(tmp_path)
    for name, node in replicas.nodes.items():
        write_key_files(node.directory / "data", identity=name * 40, jobs=KEY)
    primary, standby = replicas["a"], replicas["b"]

    def check() -> None:
        cli = logged_in(primary, "admin")
        assert cli("jobs", "create", "-f", "-", typed=JOB).returncode == 0
        assert cli("jobs", "secrets", "set", "j", "KEY", typed="battery").returncode == 0
        wait_until(lambda: secret_of(standby) == secret_of(primary), "the standby has the secret")
        standby.stop()
        (standby.directory / "data" / SECRET_FILE).unlink()
        standby.ensure_started()  # as one that is upgraded after its primary
        primary.kill()
        owner = as_owner(
            standby, reason="a restarted standby may accept no token without a primary"
        )
        owner.succeed("replication", "promote", "--yes")
        cli = logged_in(standby, "admin")
        wait_until(lambda: cli("jobs", "list").returncode == 0, "it accepts logins again")
        cli.succeed("jobs", "secrets", "rotate")

    async with replicas:
        await replicas.turn_on_access_control()
        await replicas.log_in("b", "admin")
        await asyncio.to_thread(check)


@pytest.fixture
def quickly(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(handover, "_INTERVAL_S", 0.05)
    monkeypatch.setattr(handover, "_WAIT_S_MAX", 0.5)


async def store_keyring(store: Store, secret: str, keys: Keys) -> None:
    await store.txn(Txn(success=(Put(rows.KEY, rows.encode(keys, secret)),)))


@pytest.mark.usefixtures("quickly")
@pytest.mark.parametrize("state", ["no shared key", "replaced key", "rotated", "old"])
async def test_the_secret_is_not_given(tmp_path: Path, state: str) -> None:
    """Whoever could write the store got it. Here the keyring claims to have the asker's key."""
    own_key = {"no shared key": "x" * 40, "replaced key": OLD_KEY}.get(state, KEY)
    first = write_key_files(tmp_path / "a", jobs=f"{KEY}\n{OLD_KEY}")
    second = write_key_files(tmp_path / "b", jobs=own_key)
    secret = "0123456789abcdef" * 4 if state == "rotated" else derive_cluster_secret(KEY)
    write_secrets(first.secret_file, SecretLines((secret,)))
    async with embedded() as store:
        giving = SecretHandover(store, store, first)
        await giving.offer()
        await store_keyring(store, secret, Keys(jobs=(own_key,)))
        if state == "old":
            os.utime(first.secret_file, (0, 0))
        serving = asyncio.create_task(giving.serve())
        assert not await SecretHandover(store, store, second).ask()
        await cancel_and_wait(serving)
        values = await history_of_handover(store)
    assert {value.split()[0] for value in values if not value.isdigit()} == {b"request"}


@pytest.mark.usefixtures("quickly")
async def test_a_secret_without_a_signature_is_not_taken(tmp_path: Path) -> None:
    """The server would import its keys into a keyring that a writer of the store can decrypt."""
    sources, secret = write_key_files(tmp_path, jobs=KEY), "0123456789abcdef" * 4

    async def respond(store: Store) -> None:
        async with store.watch(WatchRequest(range=KeyRange.prefix(PREFIX + b"age"))) as batches:
            async for batch in batches:
                for row in (event.kv for event in batch.events):
                    if row.value.startswith(b"request "):
                        name = row.key.removeprefix(PREFIX).decode()
                        recipient = pyrage.x25519.Recipient.from_str(name)
                        value = b"response " + row.value.removeprefix(b"request ")
                        value += pyrage.encrypt(secret.encode(), [recipient])
                        await store.txn(Txn(success=(Put(row.key, value),)))

    async with embedded() as store:
        asking = SecretHandover(store, store, sources)
        await asking.offer()
        await store_keyring(store, secret, Keys(jobs=(KEY,)))
        responding = asyncio.create_task(respond(store))
        assert not await asking.ask()
        await cancel_and_wait(responding)
        assert any(value.startswith(b"response ") for value in await history_of_handover(store))
    assert not sources.secret_file.exists()


async def history_of_handover(store: Store) -> list[bytes]:
    values = []
    for revision in range(1, (await store.status()).revision + 1):
        request = RangeRequest(range=KeyRange.prefix(PREFIX), revision=Revision(revision))
        values += [row.value for row in (await store.range(request)).kvs]
    return values
