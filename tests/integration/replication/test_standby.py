"""What a standby has, serves itself, and has its primary do."""

from __future__ import annotations

import asyncio
import json
import socket
from typing import TYPE_CHECKING, Any

import grpc
import httpx2
import pytest
from google.rpc import error_details_pb2
from grpc_status import rpc_status
from tests.support.cli import Cli
from tests.support.pb.decube.decube_pb2_grpc import DeCubeServiceStub
from tests.support.pb.etcd.rpc_pb2_grpc import LeaseStub, MaintenanceStub
from tests.support.replication.replicas import Replica, wait_until
from tools.ports import free_port

from decube.pb.decube import decube_pb2
from decube.pb.etcd import rpc_pb2 as pb

if TYPE_CHECKING:
    from pathlib import Path

    from tests.support.replication.replicas import Replicas

PODS = "/api/v1/pods"


def rest(node: Replica) -> httpx2.AsyncClient:
    return httpx2.AsyncClient(base_url=f"http://{node.rest_address}", timeout=20)


# In the moment until a store has noticed that its primary is out of reach.
CALLS_MAX = 1_000


def has_primary(node: Replica) -> bool:
    """Tell whether a standby knows its primary, and where it is."""
    primary = node.state()["primary"]
    return primary is not None and primary["rest_address"] != ""


async def test_a_standby_gets_keys_leases_and_compactions(two: Replicas) -> None:
    a, b = two["a"], two["b"]
    with a.channel() as channel:
        LeaseStub(channel).LeaseGrant(pb.LeaseGrantRequest(ID=7, TTL=600))
    for number in range(50):
        revision = a.put(f"key{number % 10}", str(number))
    await two.wait_until_equal()
    assert b.get("key9") == "49"
    with b.channel() as channel:
        leases = LeaseStub(channel).LeaseLeases(pb.LeaseLeasesRequest()).leases
        assert [lease.ID for lease in leases] == [7]
    assert b.hash_kv()[1] == revision


async def test_all_nodes_tell_their_part(two: Replicas) -> None:
    a, b = two["a"], two["b"]
    await wait_until(lambda: has_primary(b), two.describe)
    async with rest(a) as primary, rest(b) as standby:
        of_a = (await primary.get("/node/info")).json()
        of_b = (await standby.get("/node/info")).json()
        health = (await standby.get("/health")).json()
    assert (of_a["role"], of_a["is_leader"], of_a["leader_addr"]) == (
        "primary",
        True,
        a.rest_address,
    )
    assert (of_b["role"], of_b["is_leader"], of_b["leader_addr"]) == (
        "standby",
        False,
        a.rest_address,
    )
    assert (health["status"], health["role"], health["is_leader"]) == ("healthy", "standby", False)
    assert b.state()["primary"]["etcd_address"] == a.etcd_address
    (peer,) = a.state()["peers"]
    assert (peer["node_id"], peer["role"], peer["connected"]) == ("b", "standby", True)


async def test_the_primarys_alarm_is_told_by_its_standby_too(two: Replicas) -> None:
    a, b = two["a"], two["b"]
    await wait_until(lambda: has_primary(b), two.describe)
    with a.channel() as channel:
        alarm = pb.AlarmRequest(action=pb.AlarmRequest.ACTIVATE, alarm=pb.NOSPACE)
        MaintenanceStub(channel).Alarm(alarm)
    health = f"http://{b.rest_address}/health"
    await wait_until(lambda: httpx2.get(health, timeout=20).status_code == 503, two.describe)
    assert httpx2.get(health, timeout=20).json()["reason"] == "ALARM NOSPACE"
    assert httpx2.get(f"{health}?exclude=NOSPACE", timeout=20).status_code == 200


async def test_any_node_can_be_asked_to_write(two: Replicas) -> None:
    a, b = two["a"], two["b"]
    await wait_until(lambda: has_primary(b), two.describe)
    revision = b.put("by the etcd port", "of the standby")
    assert a.get("by the etcd port") == "of the standby"
    async with rest(b) as standby, rest(a) as primary:
        created = await standby.post(PODS, json={"name": "web"})
        assert created.status_code == 201, created.text
        assert int(created.json()["pod"]["resource_version"]) == revision + 1
        assert (await standby.get(f"{PODS}/web")).status_code == 200
        assert (await primary.get(f"{PODS}/web")).status_code == 200
    await two.wait_until_equal()
    async with rest(b) as standby:
        local = await standby.get(f"{PODS}/web", params={"consistency": "local"})
        assert local.json()["pod"]["resource_version"] == str(revision + 1)


async def test_while_its_primary_is_away_a_standby_reads_and_rejects_writes(
    two: Replicas,
) -> None:
    a, b = two["a"], two["b"]
    a.put("key", "value")
    await two.wait_until_equal()
    await wait_until(lambda: has_primary(b), two.describe)
    a.kill()
    assert b.get("key") == "value"
    with pytest.raises(grpc.RpcError) as rejected:
        b.put("key", "other")
    assert rejected.value.code() == grpc.StatusCode.UNAVAILABLE  # type: ignore[attr-defined]
    async with rest(b) as standby:
        response = await standby.post(PODS, json={"name": "web"})
        assert response.status_code == 503
        assert response.json()["error"]["code"] == "not_leader"
        assert response.json()["error"]["details"]["leader"] == a.rest_address
        listed = await standby.get(PODS, params={"consistency": "local"})
        assert listed.json()["count"] == 0
    # `decube status` showed only "healthy", and the dead primary as the leader.
    cli = Cli(reason="the test is about anonymous clients of a standby")
    assert "not connected: no write" in cli("status", "--address", b.rest_address).stdout
    await two.start("a")
    await wait_until(lambda: has_primary(b), two.describe)
    assert "connected, lag" in cli("status", "--address", b.rest_address).stdout
    assert await asyncio.to_thread(b.put, "key", "other") > 0


async def test_a_call_waits_for_a_session_that_is_made_anew(two: Replicas) -> None:
    a, b = two["a"], two["b"]
    await wait_until(lambda: has_primary(b), two.describe)
    two.network("b", "a").reset()
    # Without giving way to the loop of this test: the network must not stand still with it.
    assert b.put("key", "value") > 0
    assert a.get("key") == "value"


async def test_a_write_waits_a_moment_for_a_primary_that_was_cut_off(two: Replicas) -> None:
    """A write without a primary waits for its return.

    A write that is in flight while the connection closes can have been executed: it is rejected
    with 503 and that reason. The test took every 503 for a failure.
    """
    b = two["b"]
    await wait_until(lambda: has_primary(b), two.describe)
    for network in (two.network("a", "b"), two.network("b", "a")):
        network.cut()
    await wait_until(lambda: b.state()["primary"] is None, two.describe)
    async with rest(b) as standby:
        # Writes use a connection of their own, which stays open until the store has noticed.
        for number in range(CALLS_MAX):
            writing = asyncio.create_task(standby.post(PODS, json={"name": f"web-{number}"}))
            done, _ = await asyncio.wait({writing}, timeout=0.5)
            if not done:
                break
            require_clear_result(writing.result())
        assert not done, "no call waited"
        for network in (two.network("a", "b"), two.network("b", "a")):
            network.heal()
        require_clear_result(await writing)
        # The primary is back, so that no call is interrupted any more.
        await wait_until(lambda: has_primary(b), two.describe)
        created = await standby.post(PODS, json={"name": "after"})
    assert created.status_code == 201, created.text


def require_clear_result(response: httpx2.Response) -> None:
    """Check that a write was executed, or rejected with what is known about it.

    It is not executed if the connection closed before it was sent, or if the primary takes longer
    to return than a write waits.
    """
    if response.status_code != 201:
        assert response.status_code == 503, response.text
        error = response.json()["error"]
        assert error["code"] == "not_leader" or "may have executed" in error["message"]


async def test_a_restore_on_a_standby_is_rejected_with_the_primarys_address(two: Replicas) -> None:
    a, b = two["a"], two["b"]
    await wait_until(lambda: has_primary(b) and b.state()["has_copy"], two.describe)
    async with rest(b) as standby:
        created = await standby.post("/api/v1/snapshots", json={"name": "of the standby"})
        snapshot = created.json()["snapshot"]
        path = f"/api/v1/snapshots/{snapshot['id']}/restore"
        rejected = await standby.post(path, json={})
        # One of the primary, whose location is another.
        of_other = "/api/v1/snapshots/snap-20260131T120000000Z-1f2e3d4c/restore"
        rejected_of_other = await standby.post(of_other, json={})
    for response in (rejected, rejected_of_other):
        assert response.status_code == 503, response.text
        assert response.json()["error"]["details"]["leader"] == a.rest_address
    with grpc.insecure_channel(b.grpc_address) as channel, pytest.raises(grpc.RpcError) as failed:
        DeCubeServiceStub(channel).RestoreSnapshot(
            decube_pb2.RestoreSnapshotRequest(snapshot_id=snapshot["id"]), timeout=20
        )
    assert failed.value.code() == grpc.StatusCode.FAILED_PRECONDITION  # type: ignore[attr-defined]
    status = rpc_status.from_call(failed.value)
    info = error_details_pb2.ErrorInfo()
    assert status.details[0].Unpack(info)
    assert (info.reason, info.metadata["leader"]) == ("not_leader", a.rest_address)


async def test_a_snapshot_tells_the_term(two: Replicas) -> None:
    b = two["b"]
    await wait_until(lambda: has_primary(b), two.describe)
    await asyncio.to_thread(b.promote)
    async with rest(b) as node:
        created = await node.post("/api/v1/snapshots", json={"name": "second term"})
    folder = b.directory / "data" / "snapshots" / created.json()["snapshot"]["id"]
    assert json.loads((folder / "manifest.json").read_text())["term"] == 2


async def test_a_node_whose_start_fails_is_not_seen_by_its_peers(two: Replicas) -> None:
    a, b = two["a"], two["b"]

    def seen() -> dict[str, Any]:
        peers: list[dict[str, Any]] = a.state()["peers"]
        return next(peer for peer in peers if peer["node_id"] == "b")

    await wait_until(lambda: has_primary(b), two.describe)
    b.kill()
    await wait_until(lambda: not seen()["connected"], two.describe)
    before = seen()["last_heartbeat"]
    with socket.create_server(("127.0.0.1", b.ports["grpc"])):
        b.start()
        assert await asyncio.to_thread(b.running.wait, 60) != 0
    b.process = None
    assert seen()["last_heartbeat"] == before, b.last_output()


async def test_a_standby_that_is_gone_is_further_and_further_behind(two: Replicas) -> None:
    a, b = two["a"], two["b"]
    a.put("key", "value")
    await two.wait_until_equal()
    b.kill()
    a.put("key", "that it lacks")

    def lag() -> float:
        (peer,) = a.state()["peers"]
        return float(peer["lag_seconds"])

    await wait_until(lambda: lag() > 4, two.describe)
    async with rest(a) as primary:
        samples = (await primary.get("/metrics")).text.splitlines()
    (told,) = (line for line in samples if line.startswith("decube_replication_peer_lag_seconds{"))
    assert float(told.split()[-1]) > 4


async def test_both_sides_tell_of_another_token(two: Replicas) -> None:
    a, b = two["a"], two["b"]
    b.stop()
    b.environment = {**b.environment, "DECUBE_REPLICATION_TOKEN": "mistyped"}
    b.start()
    told = "has a different replication.token"
    await wait_until(lambda: told in a.last_output() and told in b.last_output(), two.describe)


def test_a_standby_without_data_starts_before_its_primary(tmp_path: Path) -> None:
    """It stopped with exit code 8, because it read the state of access control at the primary."""
    with Replica(tmp_path, "b", "standby", free_port()) as standby:
        standby.set_peers(f"127.0.0.1:{free_port()}")
        standby.ensure_started()
        assert standby.state()["role"] == "standby"


async def test_a_standby_does_not_start_without_its_role(two: Replicas) -> None:
    b = two["b"]
    await two.wait_until_equal()
    b.stop()
    listeners = ("NODE_LISTEN_ADDRESS", "API_REST_ADDRESS", "API_GRPC_ADDRESS")
    anywhere = {f"DECUBE_{listener}": "127.0.0.1:0" for listener in listeners}
    alone = Cli(
        {**anywhere, "DECUBE_NODE_DATA_DIR": str(b.directory / "data")}, reason="it starts a server"
    )
    rejected = await asyncio.to_thread(alone, "up")
    assert rejected.returncode == 2, rejected.stderr
    assert "replication.role" in rejected.stderr
    assert "decube replication promote" in rejected.stderr
    assert "Traceback" not in rejected.stderr
    await two.start("b")
    await two.wait_until_role("b", "standby")


async def test_a_primary_without_its_role_says_that_nothing_replicates(two: Replicas) -> None:
    a = two["a"]
    a.stop()
    a.environment = {**a.environment, "DECUBE_REPLICATION_ROLE": "none"}
    a.start()
    await wait_until(lambda: "its writes are not replicated now" in a.last_output(), two.describe)
