"""A damaged row neither stops nor opens a server, and `decube store repair` repairs it."""

from __future__ import annotations

import asyncio
import base64
import json
from pathlib import Path
from typing import TYPE_CHECKING

import httpx2
from tests.support.cli import Cli, InnerCli
from tests.support.node import EtcdProcess
from tests.support.orchestrator.server import Orchestrator
from tests.support.store.backends import remote

from decube.access.server_secrets import has_key
from decube.access.state import read_state
from decube.client.rest import RestClient
from decube.client.routes import PROBLEMS
from decube.config.settings import Settings
from decube.daemon.backends.stores import open_embedded
from decube.model.access_state import KEY
from decube.store.pages import read_all
from decube.store.types import KeyRange, Put, Txn

if TYPE_CHECKING:
    import pytest

GARBAGE = b"\xffoops"
REPAIRER = Cli(reason="`store repair` works on the store of a stopped server")


async def damage_everything(directory: Path) -> None:
    """Damage each row of a stopped server but the keyring, and the state of access control."""
    store = await open_embedded(Settings(), directory)
    try:
        keys = {row.key async for row in read_all(store, KeyRange.prefix(b"/decube/"))}
        for key in keys - {b"/decube/keyring"} | {KEY, b"/decube/timeline"}:
            await store.txn(Txn(success=(Put(key, GARBAGE),)))
    finally:
        await store.close()


def test_a_server_starts_closed_on_damaged_rows(tmp_path: Path) -> None:
    """One bad value in the state of access control prevented every later start."""
    data = tmp_path / "data"
    with Orchestrator(tmp_path) as node:
        node.ensure_started()
        config = str(tmp_path / "config")
        decube = InnerCli(
            {"DECUBE_ADDRESS": node.rest_address, "XDG_CONFIG_HOME": config},
            reason="`store repair` works on the store of a stopped server",
        )
        job = {"name": "a", "command": ["true"]}
        assert decube("jobs", "create", "-f", "-", typed=json.dumps(job)).returncode == 0
        assert decube("access", "tokens", "create", "bob").returncode == 0
        assert decube("store", "repair", "--data-dir", str(data)).returncode != 0, "it is in use"
        node.stop()
        assert decube("store", "repair", "--data-dir", str(data)).stdout == "no damaged rows\n"
        assert any(data.glob("etcd/*.values")), "it must keep the server's engine"
        asyncio.run(damage_everything(data))

        node.ensure_started()
        url = f"http://{node.rest_address}"
        reason = httpx2.get(f"{url}/health").json()["reason"]
        assert "/decube/access/control is damaged" in reason
        assert "decube store repair" in reason
        assert httpx2.get(f"{url}/api/v1/pods").status_code == 401
        problems = RestClient(f"unix:{data}/rest.sock", 60).call("GET", f"{PROBLEMS}?source=rows")
        assert "clusterroles, " in problems["problems"][0]["message"]
        assert "the timeline" in problems["problems"][0]["message"]
        node.stop()

        repair = ("store", "repair", "--data-dir", str(data))
        listed = decube(*repair, "--dry-run")
        assert (listed.returncode, "/decube/jobs/a " in listed.stdout) == (12, True)
        assert decube(*repair).returncode == 2, "it asks first"
        done = json.loads(decube(*repair, "--yes", "-o", "json").stdout)
        saved = json.loads(Path(done["saved_in"]).read_text())
        assert {base64.b64decode(row["value_base64"]) for row in saved} == {GARBAGE}

        node.ensure_started()
        assert httpx2.get(f"{url}/health").json()["status"] == "healthy"
        assert httpx2.get(f"{url}/api/v1/pods").status_code == 401
        assert decube("access", "recover", "--data-dir", str(data)).returncode == 0
        node.kubectl("wait", "--for=create", "namespace/default", "--timeout=60s")


async def test_only_the_addresses_of_a_damaged_service_are_released(tmp_path: Path) -> None:
    """They stayed reserved, so the Service could never be created again."""
    data, damaged = tmp_path / "data", (b"core/services/default/a", b"reserved/node-ports/30002")
    with Orchestrator(tmp_path) as node:

        def create(name: str, number: int, *, is_ok: bool = True) -> str:
            ports = [{"port": 80, "nodePort": 30000 + number}]
            spec = {"type": "NodePort", "clusterIP": f"10.96.1.{number}", "ports": ports}
            service = {"apiVersion": "v1", "kind": "Service", "metadata": {"name": name}}
            given = json.dumps(service | {"spec": spec})
            return node.kubectl("create", "-f", "-", given=given, is_ok=is_ok)

        node.ensure_started()
        create("a", 1)
        create("b", 2)
        node.stop()
        store = await open_embedded(Settings(), data)
        puts = tuple(Put(b"/decube/kubernetes/" + key, GARBAGE) for key in damaged)
        await store.txn(Txn(success=puts))
        await store.close()

        done = REPAIRER("store", "repair", "--data-dir", str(data), "--yes", "-o", "json")
        names = [row["key"].rpartition("/")[2] for row in json.loads(done.stdout)["rows"]]
        assert names == ["a", "10.96.1.1", "10.96.1.1", "30001"]
        node.ensure_started()
        create("a", 1)
        assert "already allocated" in create("c", 2, is_ok=False)


async def test_the_rows_of_an_etcd_are_repaired(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    with EtcdProcess(tmp_path) as etcd:
        etcd.ensure_started()
        async with remote(etcd.etcd_address) as store:
            keys = (KEY, b"/decube/access/tokens/a", b"/decube/tables/a", b"/other")
            await store.txn(Txn(success=tuple(Put(key, GARBAGE) for key in keys)))
            done = REPAIRER("store", "repair", "--endpoints", etcd.etcd_address, "--yes")
            assert done.returncode == 0, done.stderr
            assert (await read_state(store))[0].by == "decube store repair"
            left = [row.key async for row in read_all(store, KeyRange.prefix(b"/"))]
            assert left == [KEY, *keys[2:]]

            await store.txn(Txn(success=(Put(b"/decube/keyring", GARBAGE),)))
            kept = REPAIRER("store", "repair", "--endpoints", etcd.etcd_address, "--yes")
            assert (kept.returncode, "--lost-secret keyring" in kept.stderr) == (12, True)
            assert await has_key(store, b"/decube/keyring")
