"""The servers of a cluster correct the data of an etcd that was restored from its backup."""

from __future__ import annotations

import asyncio
import base64
import json
from contextlib import closing
from functools import partial
from typing import TYPE_CHECKING

import httpx2
import msgspec
import pytest
from tests.support.access.secured import succeed
from tests.support.cli import InnerCli
from tests.support.etcd.restores import remove_data, restore_snapshot, save_snapshot
from tests.support.node import EtcdProcess, NodeProcess
from tests.support.peers import etcd_of
from tests.support.replication.three_machines import (
    ClusteredServer,
    call_rest,
    free_peer_port,
    three_machines,
)
from tests.support.users import as_owner, logged_in
from tests.support.waiting import WAIT_S_MAX, wait_until

from decube.client.rest import RestClient
from decube.client.routes import PROBLEMS
from decube.config.sections.node import NodeSettings
from decube.config.settings import Settings
from decube.daemon.recovery.etcd_timeline import EtcdTimeline
from decube.daemon.recovery.gate import GatedStore
from decube.kit.clock import SystemClock
from decube.kit.crypto.encryption import Encryption
from decube.kit.errors import Compacted
from decube.kit.net.addresses import Address
from decube.model.access_state import KEY
from decube.model.recovery import TIMELINE_KEY, Timeline, read_timeline
from decube.model.reserved_keys import LEADER_KEY
from decube.store.remote.options import RemoteOptions
from decube.store.remote.store import RemoteStore
from decube.store.types import KeyRange, Put, RangeRequest, Txn, WatchRequest

if TYPE_CHECKING:
    from pathlib import Path

MANAGER = "`decube cluster` works through the socket of the machine's manager"
TOKENS = "the test loses and restores the tokens on which a login would depend"


def test_a_restored_cluster_holds_runs_and_keeps_revocations(tmp_path: Path) -> None:
    """The queued runs of the backup started again, and its revoked tokens were valid."""

    def run(*arguments: str, typed: str = "") -> str:
        done = decube(*arguments, typed=typed)
        assert done.returncode == 0, done.stderr
        return done.stdout

    own = f"127.0.0.1:{free_peer_port()}"
    server = ClusteredServer(tmp_path / "m", own, own)
    decube = InnerCli({"DECUBE_ADDRESS": server.rest_address}, reason=MANAGER)
    manager = ("--data-dir", str(server.data))
    try:
        server.ensure_started()
        run("jobs", "create", "-f", "-", typed=json.dumps({"name": "a", "command": ["true"]}))
        queued = run("jobs", "run", "a").strip()
        for user in ("ada", "bob"):
            run("access", "tokens", "create", user)
        run("cluster", "snapshot", *manager)
        run("access", "tokens", "revoke", "--user", "bob")
        # Only the help said that Bob's token would be valid again without a snapshot.
        planned = decube("cluster", "restore", "--replace-data", "--dry-run", *manager)
        assert "`decube snapshots create` first" in planned.stderr
        run("snapshots", "create")

        run("cluster", "restore", "--replace-data", "--yes", *manager)
        wait_until(
            lambda: queued in decube("jobs", "runs", "--state", "in_doubt").stdout,
            "the run is in doubt",
        )
        tokens = json.loads(run("access", "tokens", "list", "-o", "json"))["tokens"]
        assert [token["user"] for token in tokens] == ["ada"]
    finally:
        server.close()


def test_the_newest_snapshot_of_three_directories_counts(tmp_path: Path) -> None:
    """The fastest server corrected the data, and knew only the revocations in its own snapshots."""
    with three_machines(tmp_path) as servers:
        clis = [
            InnerCli({"DECUBE_ADDRESS": f"unix:{item.data}/rest.sock"}, reason=MANAGER)
            for item in servers
        ]
        run, manager = partial(succeed, clis[0]), ("--data-dir", str(servers[0].data))
        wait_until(lambda: not clis[0]("cluster", "status", *manager).returncode, "it is healthy")
        run("jobs", "create", "-f", "-", typed=json.dumps({"name": "a", "command": ["true"]}))
        queued = run("jobs", "run", "a").strip()
        for user in ("ada", "bob", "eve"):
            run("access", "tokens", "create", user)
        run("cluster", "snapshot", *manager)
        for user, cli in (("bob", clis[1]), ("eve", clis[2])):
            run("access", "tokens", "revoke", "--user", user)
            succeed(cli, "snapshots", "create")

        run("cluster", "restore", "--replace-data", "--yes", *manager)
        wait_until(
            lambda: queued in clis[0]("jobs", "runs", "--state", "in_doubt").stdout,
            "the run is in doubt",
        )
        tokens = json.loads(run("access", "tokens", "list", "-o", "json"))["tokens"]
        assert [token["user"] for token in tokens] == ["ada"]


def test_a_revoked_token_is_never_valid_during_a_restore(tmp_path: Path) -> None:
    """Tokens were loaded from the restored etcd before its data was corrected."""
    own = f"127.0.0.1:{free_peer_port()}"
    settings = {"DECUBE_ACCESS_REQUIRED": "true", "DECUBE_JOBS_ENABLED": "false"}
    server = ClusteredServer(tmp_path / "m", own, own, **settings)
    owner = as_owner(server, reason=MANAGER)
    manager = ("--data-dir", str(server.data))
    rest = httpx2.Client(base_url=f"http://{server.rest_address}", timeout=WAIT_S_MAX)

    def is_valid(token: str) -> bool:
        return rest.get("/api/v1/pods", headers={"Authorization": f"Bearer {token}"}).is_success

    def is_recovered() -> bool:
        assert not is_valid(revoked)
        return '"decube.recovery"' in server.log.read_text() and is_valid(kept)

    with closing(server), rest:
        server.ensure_started()
        run = logged_in(server, "cluster-admin").succeed
        create = ("access", "tokens", "create", "--group", "system:masters")
        kept, revoked = (run(*create, user).strip() for user in ("ada", "bob"))
        wait_until(lambda: is_valid(revoked), "the token is valid")
        owner.succeed("cluster", "snapshot", *manager)
        run("access", "tokens", "revoke", "--user", "bob")
        wait_until(lambda: not is_valid(revoked), "the token is revoked")
        run("snapshots", "create")
        owner.succeed("cluster", "restore", "--replace-data", "--yes", *manager)
        wait_until(is_recovered, "the data is corrected")
        assert not is_valid(revoked)


def gate_of(store: RemoteStore, directory: Path) -> GatedStore:
    """Return the store of a server that waits for no other one."""
    gate = GatedStore(store)
    settings = Settings(node=NodeSettings(peer_addresses=(Address("localhost", 2380),)))
    encryption = Encryption([bytes(32)], "test")
    gate.timeline = EtcdTimeline(store, settings, directory, encryption, SystemClock())
    return gate


async def test_a_damaged_timeline_hides_no_restore(tmp_path: Path) -> None:
    """It counted as absent, so a starting server took a restored etcd for a new one."""
    read = RangeRequest(range=KeyRange(TIMELINE_KEY))
    with EtcdProcess(tmp_path) as etcd:
        etcd.ensure_started()
        store = await RemoteStore.connect(RemoteOptions(endpoints=(etcd.etcd_address,)))
        running, starting = (gate_of(store, tmp_path) for _ in range(2))
        try:
            await running.timeline.check(record=True)
            for gate, corrections in ((running, 0), (starting, 1)):
                await store.put(Put(TIMELINE_KEY, b"{"))
                await gate.timeline.check()
                (row,) = (await store.range(read)).kvs
                assert len(read_timeline(row.value).ancestors) == corrections
        finally:
            await store.close()


@pytest.mark.parametrize("flags", ["", "--bump-revision=1000000000 --mark-compacted"])
async def test_a_restore_with_the_same_cluster_id_is_corrected_once(
    tmp_path: Path, flags: str
) -> None:
    """Nothing was corrected, and a watch that resumed late kept the lost keys."""
    read = RangeRequest(range=KeyRange(TIMELINE_KEY))
    with EtcdProcess(tmp_path) as etcd:
        etcd.ensure_started()
        store = await RemoteStore.connect(RemoteOptions(endpoints=(etcd.etcd_address,)))
        first, second, idle = (gate_of(store, tmp_path) for _ in range(3))
        try:
            await idle.timeline.check(record=True)
            await store.put(Put(LEADER_KEY, b"a term that must end"))
            backup = save_snapshot(etcd, tmp_path)
            for gate in (first, second) * 5:
                await gate.txn(Txn(success=(Put(b"lost", b""),)))
            restore_snapshot(etcd, backup, *flags.split(), has_new_id=False)

            for gate in (first, second):
                (row,) = (await gate.range(read)).kvs
                assert len(read_timeline(row.value).ancestors) == 1
            assert not (await store.range(RangeRequest(range=KeyRange(LEADER_KEY)))).kvs
            async with store.watch(WatchRequest(range=KeyRange(b"lost"))) as watch:
                await idle.range(read)
                with pytest.raises(Compacted):
                    await asyncio.wait_for(anext(watch), WAIT_S_MAX)
        finally:
            await store.close()


def problems_of_the_store(directory: Path) -> list[tuple[str, str]]:
    """Return the severities and reasons that the server in a directory lists for its etcd."""
    with closing(RestClient(f"unix:{directory}/data/rest.sock", WAIT_S_MAX)) as client:
        problems = client.call("GET", PROBLEMS, query={"source": "store"})["problems"]
    return [(problem["severity"], problem["reason"]) for problem in problems]


def test_neither_an_empty_nor_an_undetected_restore_opens_a_server(tmp_path: Path) -> None:
    """An empty etcd turned access control off, and a backup brought revoked tokens back.

    The problem list did not show that the etcd was emptied.
    """
    etcd = EtcdProcess(tmp_path)
    server = NodeProcess(
        tmp_path, DECUBE_STORE_BACKEND="etcd", DECUBE_STORE_ENDPOINTS=etcd.etcd_address
    )
    address = f"unix:{tmp_path}/data/rest.sock"
    run = partial(
        succeed,
        InnerCli({"DECUBE_ADDRESS": address, "XDG_CONFIG_HOME": str(tmp_path)}, reason=TOKENS),
    )

    def has_state() -> bool:
        read = {"key": base64.b64encode(KEY).decode()}
        return "kvs" in httpx2.post(f"http://{etcd.etcd_address}/v3/kv/range", json=read).json()

    with etcd, server:
        etcd.ensure_started()
        server.ensure_started()
        run("access", "init", "--user", "ada", "--yes")
        run("access", "tokens", "create", "bob")
        backup = save_snapshot(etcd, tmp_path)
        run("access", "tokens", "revoke", "--user", "bob")

        remove_data(etcd)
        etcd.ensure_started()
        wait_until(has_state, "access control is on in the new etcd")
        assert call_rest(f"http://{server.rest_address}/api/v1/pods", None)[0] in (401, 503)
        emptied = [("error", "StoreEmptied")]
        wait_until(lambda: problems_of_the_store(tmp_path) == emptied, "the loss is a problem")

        server.kill()
        restore_snapshot(etcd, backup, has_new_id=False)
        server.ensure_started()
        tokens = json.loads(run("access", "tokens", "list", "-o", "json"))["tokens"]
        assert [token["user"] for token in tokens] == ["ada"]


def test_the_snapshots_of_an_emptied_etcd_neither_revoke_nor_hide_others(tmp_path: Path) -> None:
    """They have the same cluster id, and a lower or a higher revision.

    The problem list did not show that the etcd was restored. And the server's own write, which
    revoked bob's certificates again, made the backup look newer than the snapshot.
    """
    etcd = EtcdProcess(tmp_path)
    server = NodeProcess(
        tmp_path, DECUBE_STORE_BACKEND="etcd", DECUBE_STORE_ENDPOINTS=etcd.etcd_address
    )
    cli = InnerCli({"DECUBE_ADDRESS": f"unix:{tmp_path}/data/rest.sock"}, reason=TOKENS)
    run = partial(succeed, cli)

    def publish_job(name: str) -> None:
        run("jobs", "create", "-f", "-", typed=json.dumps({"name": name, "command": ["true"]}))

    with etcd, server:
        etcd.ensure_started()
        server.ensure_started()
        for number in range(10):
            publish_job(f"old-{number}")
        for user in ("ada", "bob"):
            run("access", "tokens", "create", user)
        backup = save_snapshot(etcd, tmp_path)
        run("access", "tokens", "revoke", "--user", "bob")
        run("snapshots", "create")
        server.kill()
        (tmp_path / "data" / "revoked-tokens").unlink()

        remove_data(etcd)
        etcd.ensure_started()
        server.ensure_started()
        run("snapshots", "create")
        for number in range(30):
            publish_job(f"new-{number}")
        run("snapshots", "create")

        restore_snapshot(etcd, backup, "--bump-revision=10", "--mark-compacted", has_new_id=False)
        wait_until(lambda: "old-0" in cli("jobs", "list").stdout, "the data is corrected")
        tokens = json.loads(run("access", "tokens", "list", "-o", "json"))["tokens"]
        assert [token["user"] for token in tokens] == ["ada"]
        restored = [("warning", "StoreRestored")]
        wait_until(lambda: problems_of_the_store(tmp_path) == restored, "the restore is a problem")


async def test_the_first_read_of_a_restored_etcd_waits_for_its_recovery(tmp_path: Path) -> None:
    """Only the loads of caches waited, so a deleted service account could be read."""
    etcd_of("3.7")
    with EtcdProcess(tmp_path) as etcd:
        etcd.ensure_started()
        store = await RemoteStore.connect(RemoteOptions(endpoints=(etcd.etcd_address,)))
        gate = gate_of(store, tmp_path)
        try:
            await gate.timeline.check(record=True)
            await store.put(Put(TIMELINE_KEY, msgspec.json.encode(Timeline(cluster_id=1))))
            etcd.kill()
            etcd.ensure_started()
            (row,) = (await gate.range(RangeRequest(range=KeyRange(TIMELINE_KEY)))).kvs
            assert read_timeline(row.value).cluster_id == (await store.status()).cluster_id
        finally:
            await store.close()


def test_a_server_stays_closed_until_it_has_corrected_a_restored_etcd(tmp_path: Path) -> None:
    """It started with the state of the backup, in which access control was off."""
    etcd = EtcdProcess(tmp_path)
    server = NodeProcess(
        tmp_path, DECUBE_STORE_BACKEND="etcd", DECUBE_STORE_ENDPOINTS=etcd.etcd_address
    )
    socket = f"{tmp_path}/data/rest.sock"
    cli = InnerCli(
        {"DECUBE_ADDRESS": f"unix:{socket}", "XDG_CONFIG_HOME": str(tmp_path)}, reason=TOKENS
    )
    run = partial(succeed, cli)
    rest = f"http://{server.rest_address}"

    def set_alarm(action: str) -> None:
        alarm = {"action": action, "alarm": "NOSPACE", "memberID": "1"}
        assert call_rest(f"http://{etcd.etcd_address}/v3/maintenance/alarm", alarm)[0] == 200

    with etcd, server:
        etcd.ensure_started()
        server.ensure_started()
        run("jobs", "create", "-f", "-", typed=json.dumps({"name": "a", "command": ["true"]}))
        backup = save_snapshot(etcd, tmp_path)
        run("access", "init", "--yes")
        run("snapshots", "create")
        server.kill()
        restore_snapshot(etcd, backup)
        set_alarm("ACTIVATE")

        server.start()
        wait_until(lambda: call_rest(f"{rest}/health", None)[0], "the server listens")
        assert call_rest(f"{rest}/api/v1/pods", None)[0] in (401, 503)
        owner = httpx2.Client(transport=httpx2.HTTPTransport(uds=socket))
        with owner:
            assert "cannot be corrected" in owner.get("http://localhost/health").text
            set_alarm("DEACTIVATE")
            wait_until(
                lambda: "corrected" not in owner.get("http://localhost/health").text,
                "it is repaired",
            )
        wait_until(lambda: call_rest(f"{rest}/api/v1/pods", None)[0] == 401, "a token is required")


def test_a_second_restore_keeps_the_revocations_since_the_first(tmp_path: Path) -> None:
    """Snapshots of the restored cluster were ignored, because it has another id."""
    own = f"127.0.0.1:{free_peer_port()}"
    server = ClusteredServer(tmp_path / "m", own, own, DECUBE_ACCESS_REQUIRED="true")
    cli = InnerCli({"DECUBE_ADDRESS": f"unix:{server.data}/rest.sock"}, reason=MANAGER)
    run, manager = partial(succeed, cli), ("--data-dir", str(server.data))

    def back_up_with(*users: str) -> str:
        for user in users:
            run("access", "tokens", "create", user)
        return str(json.loads(run("cluster", "snapshot", "-o", "json", *manager))["id"])

    def create_damaged_snapshot() -> None:
        before = set(server.data.rglob("chunk-*"))
        run("snapshots", "create")
        (chunk,) = set(server.data.rglob("chunk-*")) - before
        chunk.write_bytes(b"damaged")

    def users_after_restore(backup: str) -> set[str]:
        run("snapshots", "create")
        create_damaged_snapshot()  # It must not hide the older ones of its cluster.
        run("cluster", "restore", "--snapshot", backup, "--replace-data", "--yes", *manager)
        wait_until(lambda: cli("cluster", "status", *manager).returncode == 0, "it is restored")
        wait_until(lambda: cli("jobs", "list").returncode == 0, "the data is corrected")
        tokens = json.loads(run("access", "tokens", "list", "-o", "json"))["tokens"]
        return {token["user"] for token in tokens}

    with closing(server):
        server.ensure_started()
        run("jobs", "create", "-f", "-", typed=json.dumps({"name": "a", "command": ["true"]}))
        older, newer = back_up_with("ada", "bob"), back_up_with("eve")
        assert users_after_restore(older) == {"ada", "bob"}
        run("access", "tokens", "revoke", "--user", "bob")
        assert users_after_restore(older) == {"ada"}
        # The first restore removed Eve's token, which is no revocation.
        assert "eve" in users_after_restore(newer)
