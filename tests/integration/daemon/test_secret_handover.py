"""Servers that had different key files agree on the cluster secret, and nobody else gets it."""

from __future__ import annotations

import asyncio
import os
from contextlib import ExitStack
from typing import TYPE_CHECKING

import pyrage
import pytest
from tests.support.cli import InnerCli
from tests.support.node import EtcdProcess
from tests.support.old_release import extract_old_program
from tests.support.orchestrator.server import Orchestrator
from tests.support.replication.replicas import Replicas
from tests.support.store.backends import embedded
from tests.support.waiting import WAIT_S_MAX, wait_until

from decube.config.settings import Settings
from decube.keyring.handover import PREFIX, SecretHandover
from decube.keyring.secret_file import SecretLines
from decube.keyring.sources import (
    JOBS_FILE,
    SECRET_FILE,
    SecretSources,
    derive_cluster_secret,
    read_secret_lines,
    write_secrets,
)
from decube.kit.tasks import cancel_and_wait
from decube.model.reserved_keys import JOBS_SECRET_KEY
from decube.store.types import KeyRange, Put, RangeRequest, Txn

if TYPE_CHECKING:
    from pathlib import Path

    from tools.servers import NodeProcess

JOB = '{"name": "j", "command": ["true"], "env_vars": {"secrets": [{"name": "KEY"}]}}'
KEY = "k" * 40


def secret_of(server: NodeProcess) -> str:
    file = server.directory / "data" / SECRET_FILE
    return read_secret_lines(file).confirmed[0] if file.exists() else ""


@pytest.mark.slow
def test_servers_of_one_etcd_are_upgraded_in_turn(tmp_path: Path) -> None:
    """The second one exited with 29 until its owner had copied the secret."""
    old_program = extract_old_program(tmp_path)
    with ExitStack() as stack:
        etcd = stack.enter_context(EtcdProcess(tmp_path))
        etcd.ensure_started()
        settings = {"DECUBE_STORE_BACKEND": "etcd", "DECUBE_STORE_ENDPOINTS": etcd.etcd_address}
        servers = {}
        for name in ("a", "b"):
            (tmp_path / name).mkdir()
            server = servers[name] = stack.enter_context(Orchestrator(tmp_path / name, **settings))
            program, server.command[0] = server.command[0], str(old_program)
            server.ensure_started()
            server.kubectl("create", "secret", "generic", name, f"--from-literal=by={name}")
            server.command[0] = program
        for server in servers.values():
            server.stop()
            server.ensure_started()
        assert secret_of(servers["a"]) == secret_of(servers["b"])
        template = "go-template={{range .items}}{{.data.by | base64decode}}{{end}}"
        assert servers["b"].kubectl("get", "secrets", "-o", template) == "ab"


async def test_a_standby_gets_the_secret_of_its_primary(tmp_path: Path) -> None:
    """It stopped as soon as it had replicated the keyring."""
    replicas = Replicas(tmp_path)
    for name, node in replicas.nodes.items():
        (node.directory / "data").mkdir(mode=0o700)
        (node.directory / "data" / JOBS_FILE).write_text(name * 40)
    primary, standby = replicas["a"], replicas["b"]

    def check() -> None:
        cli = InnerCli({"DECUBE_ADDRESS": primary.rest_address})
        assert cli("jobs", "create", "-f", "-", typed=JOB).returncode == 0
        assert cli("jobs", "secrets", "set", "j", "KEY", typed="battery").returncode == 0
        wait_until(lambda: secret_of(standby) == secret_of(primary), "the standby has the secret")
        standby.stop()
        (standby.directory / "data" / SECRET_FILE).unlink()
        standby.ensure_started()  # as one that is upgraded after its primary
        primary.kill()
        standby.promote()
        cli = InnerCli({"DECUBE_ADDRESS": standby.rest_address})
        assert cli("jobs", "secrets", "rotate").returncode == 0

    async with replicas:
        await asyncio.to_thread(check)


@pytest.mark.parametrize("state", ["upgraded", "unguarded", "rotated", "old"])
async def test_only_a_new_derived_secret_is_given_on_a_guarded_store(
    tmp_path: Path, state: str
) -> None:
    (tmp_path / JOBS_FILE).write_text(KEY)
    secret = "0123456789abcdef" * 4 if state == "rotated" else derive_cluster_secret(KEY)
    write_secrets(tmp_path / SECRET_FILE, SecretLines((secret,)))
    identity = pyrage.x25519.Identity.generate()
    request = PREFIX + str(identity.to_public()).encode()
    async with embedded() as store:
        handover = SecretHandover(
            store, store, SecretSources(Settings(), tmp_path), has_own_port=True
        )
        await handover.offer()
        if state == "old":
            os.utime(tmp_path / SECRET_FILE, (0, 0))
        if state != "unguarded":
            await store.txn(Txn(success=(Put(JOBS_SECRET_KEY, b"guard"),)))
        serving, response = asyncio.create_task(handover.serve()), b""
        for _ in range(int(WAIT_S_MAX * 20) if state == "upgraded" else 10):
            await store.txn(Txn(success=(Put(request, b""),)))
            await asyncio.sleep(0.05)
            if response := (await store.range(RangeRequest(range=KeyRange(request)))).kvs[0].value:
                break
        await cancel_and_wait(serving)
    given = pyrage.decrypt(response, [identity]).decode() if response else None
    assert given == (secret if state == "upgraded" else None)
