"""Only a server that has a copy of the data takes over, unless the operator insists."""

from __future__ import annotations

import asyncio
import contextlib
from typing import TYPE_CHECKING

import grpc
import httpx2
import pytest
from tests.support.cli import Cli
from tests.support.pb.decube.decube_pb2_grpc import DeCubeServiceStub
from tests.support.replication.replicas import Replica, wait_until
from tools.ports import free_port

from decube.pb.decube import decube_pb2 as pb

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path


@pytest.fixture
def pair(tmp_path: Path) -> Iterator[tuple[Replica, Replica]]:
    """Make a primary and a standby that know each other, without starting them."""
    with contextlib.ExitStack() as stack:
        a = stack.enter_context(Replica(tmp_path / "a", "a", "primary", free_port()))
        b = stack.enter_context(Replica(tmp_path / "b", "b", "standby", free_port()))
        a.set_peers(b.peer_address)
        b.set_peers(a.peer_address)
        yield a, b


async def test_a_standby_that_never_reached_its_primary_takes_over_only_by_force(
    pair: tuple[Replica, Replica],
) -> None:
    """It took over with an empty store. Then both servers were primary and reported no problem."""
    old, new = pair
    await asyncio.to_thread(new.ensure_started)
    cli = Cli(
        {"DECUBE_ADDRESS": f"http://{new.rest_address}"},
        reason="a standby that never had a copy knows no user",
    )
    await wait_until(lambda: "refused" in new.state()["missing"], lambda: str(new.state()))
    rejected = cli("replication", "promote", "--yes")
    assert rejected.returncode == 5, rejected.stderr
    assert "never received a copy" in rejected.stderr
    assert old.peer_address in rejected.stderr
    assert "never received a copy" in cli("replication", "status").stdout
    snapshot = cli("snapshots", "create", "of-nothing")
    assert (snapshot.returncode, "no data to save" in snapshot.stderr) == (5, True)
    assert (new.health()["role"], new.health()["has_copy"]) == ("standby", False)

    assert cli("replication", "promote", "--yes", "--force").returncode == 0
    assert (new.health()["role"], new.health()["has_copy"]) == ("primary", True)
    new.put("written here")
    await asyncio.to_thread(old.ensure_started)
    old.put("written there")
    for server in (old, new):
        await wait_until(lambda server=server: server.state()["conflict"], server.last_output)
        assert "two primaries" in server.health()["reason"]
        assert server.health()["status"] == "unhealthy"
        # `decube health` printed "healthy". A restart does not end a conflict.
        health = ("health", "--data-dir", str(server.directory / "data"))
        assert "unhealthy: two primaries" in cli(*health).stdout
        assert cli(*health, "--exclude", "NOSPACE").returncode == 0
        # The lines of the core reach the log through a queue.
        await asyncio.to_thread(
            server.wait_until_written, server.log, "conflict with another server"
        )
        metrics = httpx2.get(f"http://{server.rest_address}/metrics", timeout=20).text
        assert "decube_replication_conflict 1.0" in metrics
        status = cli("replication", "status", "--address", server.rest_address)
        assert "two primaries" in " ".join(status.stdout.split())


async def test_rest_and_grpc_promote_a_standby_without_a_copy_only_by_force(
    pair: tuple[Replica, Replica],
) -> None:
    _, alone = pair
    await asyncio.to_thread(alone.ensure_started)
    rejected = httpx2.post(f"http://{alone.rest_address}/api/v1/replication/promote", timeout=20)
    assert rejected.status_code == 409, rejected.text
    assert "?force=true" in rejected.json()["error"]["details"]["hint"]
    with grpc.insecure_channel(alone.grpc_address) as channel:
        server = DeCubeServiceStub(channel)
        assert not server.GetReplicationStatus(pb.GetReplicationStatusRequest()).has_copy
        with pytest.raises(grpc.RpcError, match="never received a copy"):
            server.PromoteStandby(pb.PromoteStandbyRequest())
        assert server.PromoteStandby(pb.PromoteStandbyRequest(force=True)).role == "primary"
        assert server.DemotePrimary(pb.DemotePrimaryRequest()).role == "standby"
