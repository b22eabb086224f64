"""`decube up` with its data in a TiKV cluster, as its users see it."""

from __future__ import annotations

import asyncio
import socket
from typing import TYPE_CHECKING

import pytest
from tests.support.cli import InnerCli
from tests.support.etcd.migration import contents, fill
from tests.support.etcd_clusters.checked_load import RejectedError, call
from tests.support.store.backends import embedded, remote, serving
from tests.support.store.tikv import TikvNode, TikvStandIn
from tests.support.waiting import wait_until
from tools.migration_command import Migrating

from decube.kit.errors import Denied, Exhausted
from decube.kit.exit_codes import ExitCode
from decube.model.access_state import KEY as STATE_KEY
from decube.store.types import KeyRange, Put, RangeRequest, Txn

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from decube.store.protocol import Store

KEYS = 300


@pytest.fixture(scope="module")
def cluster() -> Iterator[TikvStandIn]:
    with TikvStandIn() as cluster:
        yield cluster


@pytest.fixture
def server(cluster: TikvStandIn, tmp_path: Path) -> Iterator[TikvNode]:
    with TikvNode(tmp_path / "node", cluster.address) as node:
        node.ensure_started()
        yield node


async def test_data_moves_to_a_cluster_and_back_with_one_command(server: TikvNode) -> None:
    """The alarm that makes the source read-only had no effect here."""
    cli = InnerCli(
        {"DECUBE_ADDRESS": f"http://{server.rest_address}"},
        reason="it only adds a key to those that move",
    )
    async with embedded() as first, serving(first) as source, embedded() as last:
        await fill(source, KEYS)
        expected = await contents(source)
        async with Migrating.start(source, server.etcd_address, "--yes") as migrating:
            assert (await migrating.finished())["checked"]["keys"] == KEYS
        assert await contents(server.etcd_address) == expected
        # The pod is one more key, which the way back includes.
        assert cli("pods", "create", "web").returncode == 0
        async with serving(last) as target:
            async with Migrating.start(server.etcd_address, target, "--yes") as migrating:
                await migrating.finished()
            found = await contents(target)
        assert found.pop(b"/decube/pods/default/web")
        assert found == expected
        async with remote(server.etcd_address) as store:
            with pytest.raises(Exhausted):
                await store.txn(Txn(success=(Put(b"late", b""),)))


async def test_access_control_that_moves_to_a_cluster_protects_its_port(tmp_path: Path) -> None:
    """Only REST asked for a token, and any client of the etcd port could turn it off."""
    with TikvStandIn() as own, TikvNode(tmp_path, own.address) as node:
        node.ensure_started()
        async with remote(node.etcd_address) as store:
            await store.txn(Txn(success=(Put(STATE_KEY, b'{"is_on":true}'),)))
            with pytest.raises(Denied):
                async with asyncio.timeout(30):
                    await read_forever(store)


async def read_forever(store: Store) -> None:
    while True:
        await store.range(RangeRequest(range=KeyRange(STATE_KEY)))


async def test_a_migration_of_users_is_rejected_before_the_copy(
    server: TikvNode, tmp_path: Path
) -> None:
    (passwords := tmp_path / "passwords").write_text("ada:secret\n")
    async with embedded() as first, serving(first) as source:
        user = {"name": "ada", "password": "secret"}
        await asyncio.to_thread(call, f"http://{source}", "auth/user/add", user)
        options = ("--dry-run", "--passwords", str(passwords))
        async with Migrating.start(source, server.etcd_address, *options) as migrating:
            code, message = await migrating.ended()
    assert code != 0
    assert "--without-users" in message


def test_a_feature_without_support_is_named(server: TikvNode) -> None:
    with pytest.raises(RejectedError, match="UserAdd is not available"):
        call(f"http://{server.etcd_address}", "auth/user/add", {"name": "ada", "password": "x"})


def test_the_writer_advances_the_safe_point_although_a_placement_driver_is_silent(
    tmp_path: Path,
) -> None:
    """A silent first endpoint prevented the start, and nothing collected old versions."""
    with socket.create_server(("127.0.0.1", 0)) as silent, TikvStandIn() as cluster:
        endpoints = "{}:{},{}".format(*silent.getsockname(), cluster.address)
        with TikvNode(tmp_path, endpoints) as node:
            node.ensure_started()
            wait_until(lambda: cluster.control("safe-point") != "0", "a safe point")


def test_a_cluster_with_api_version_2_is_named(tmp_path: Path) -> None:
    """It was reported as unreachable."""
    with TikvStandIn() as cluster, TikvNode(tmp_path, cluster.address) as node:
        cluster.control("api-version 2")
        node.start()
        assert node.running.wait(60) not in (0, ExitCode.STORE_UNREACHABLE), node.last_output()
        assert "storage.api-version = 1" in node.last_output()


def test_a_cluster_that_does_not_respond_is_named(tmp_path: Path) -> None:
    with socket.socket() as bound:
        bound.bind(("127.0.0.1", 0))
        address = "{}:{}".format(*bound.getsockname())
        with TikvNode(tmp_path, address, DECUBE_STORE_REQUEST_TIMEOUT="500ms") as node:
            node.start()
            assert node.running.wait(60) == ExitCode.STORE_UNREACHABLE, node.last_output()
            assert f"its placement drivers are {address}" in node.last_output()
