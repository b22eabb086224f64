"""No acknowledged write is lost while PostgreSQL has faults, or else the servers stop."""

from __future__ import annotations

import asyncio
from contextlib import ExitStack, suppress
from typing import TYPE_CHECKING, Final

import pytest
from tests.support.cli import InnerCli
from tests.support.etcd_clusters.checked_load import CheckedLoad, call, keys_at
from tests.support.store.backends import Scene, on_postgres, remote, take_events, when_available
from tests.support.store.postgres import PostgresNode, PostgresPair, quick_postgres
from tests.support.waiting import wait_until

from decube.kit.errors import Compacted
from decube.kit.exit_codes import ExitCode

if TYPE_CHECKING:
    from pathlib import Path

    from tools.postgres import Postgres

_WRITES: Final = 10


@pytest.mark.slow
@pytest.mark.timeout(600)
def test_two_servers_lose_no_write_in_crashes_pauses_and_failovers(tmp_path: Path) -> None:
    with PostgresPair() as pair, ExitStack() as stack:
        nodes = [
            stack.enter_context(PostgresNode(tmp_path / name, pair.url, DECUBE_NODE_ID=name))
            for name in ("one", "two")
        ]
        for node in nodes:
            node.start()
        for node in nodes:
            node.wait_until_ready()
        urls = [f"http://{node.etcd_address}" for node in nodes]

        def kill_writer() -> None:
            status = call(urls[0], "maintenance/status", {})
            nodes[status["leader"] != status["header"]["member_id"]].kill()

        with CheckedLoad(lambda: urls, name="faults", seed=1, after=0) as load:
            written = load.ledger.written
            for fault in (lambda: None, *pair.faults, kill_writer, pair.fail_over):
                fault()
                count = len(written) + _WRITES
                wait_until(lambda count=count: len(written) > count, f"writes after {fault}")  # type: ignore[misc]
        for node, url in zip(nodes, urls, strict=True):
            node.ensure_started()
            load.ledger.check(keys_at(url, load.prefix), url)
        assert not load.ledger.violations


@pytest.mark.parametrize("lost", ["request", "response"])
async def test_a_write_whose_commit_is_cut_off_happens_once(postgres: Postgres, lost: str) -> None:
    marker, cuts = b"only once", [lost]
    relays: list[asyncio.Task[None]] = []

    async def relay(client: asyncio.StreamReader, to_client: asyncio.StreamWriter) -> None:
        if relay_task := asyncio.current_task():
            relays.append(relay_task)
        server, to_server = await asyncio.open_connection("127.0.0.1", postgres.port)
        is_cut = False

        async def forward(source: asyncio.StreamReader, target: asyncio.StreamWriter) -> None:
            nonlocal is_cut
            with suppress(ConnectionError):
                while data := await source.read(1 << 16):
                    if source is client and marker in data and cuts:
                        is_cut = True
                        if cuts.pop() == "request":
                            break
                    elif is_cut:
                        break
                    target.write(data)
            to_client.close()
            to_server.close()

        await asyncio.gather(forward(client, to_server), forward(server, to_client))

    async with await asyncio.start_server(relay, "127.0.0.1") as proxy:
        url = postgres.url.replace(f":{postgres.port}/", f":{proxy.sockets[0].getsockname()[1]}/")
        async with on_postgres(url) as port, remote(port.address) as store:
            scene = Scene(store, "")
            async with scene.watch(1) as batches:
                assert (await scene.put("a", marker), await scene.put("b")) == (2, 3)
                assert scene.describe(await take_events(batches, 2)) == ["+a=only once@2", "+b=v@3"]
    await asyncio.gather(*relays)
    assert not cuts


async def test_a_write_survives_a_crash_although_synchronous_commit_is_off() -> None:
    with quick_postgres(synchronous_commit="off", wal_writer_delay="10s") as server:
        server.sql("CHECKPOINT")
        async with on_postgres(server.url) as port, remote(port.address) as store:
            scene = Scene(store, "")
            revisions = [await scene.put("a") for _ in range(_WRITES)]
            server.kill()
            server.start()
            found = await when_available(lambda: scene.get("a"))
            assert found is not None
            assert found.mod_revision == revisions[-1]


async def test_a_database_that_went_back_is_not_used_until_that_is_accepted(tmp_path: Path) -> None:
    with quick_postgres() as server, PostgresNode(tmp_path, server.url) as node:
        node.ensure_started()
        cli = InnerCli(
            {"DECUBE_ADDRESS": f"http://{node.rest_address}"},
            reason="it only makes writes that the database loses",
        )
        assert cli("pods", "create", "kept").returncode == 0
        with quick_postgres(origin=server) as backup:
            assert cli("pods", "create", "lost").returncode == 0
            async with remote(node.etcd_address) as store:
                before = await store.status()
            _restore(server, backup)
            wait_until(lambda: "gone back in time" in node.last_output(), "the loss is logged")
            assert cli("pods", "create", "new").returncode != 0
            node.kill()
            node.start()
            assert node.running.wait(60) != 0
            assert "postgresql#the-database-went-back-in-time" in node.last_output()
            node.kill()

            backup.sql("SELECT decube.accept_rollback()")
            node.ensure_started()
            assert cli("pods", "get", "kept").returncode == 0
            assert cli("pods", "get", "lost").returncode != 0
            async with remote(node.etcd_address) as store:
                after = await store.status()
                with pytest.raises(Compacted):
                    async with Scene(store, "").watch(before.revision + 1) as batches:
                        await take_events(batches, 1)
            assert after.revision > 1_000_000_000
            assert after.cluster_id != before.cluster_id
            node.stop()


@pytest.mark.slow
def test_a_server_is_unhealthy_while_the_database_rejects_writes(
    postgres: Postgres, tmp_path: Path
) -> None:
    def health() -> str:
        cli = InnerCli(
            {"DECUBE_NODE_DATA_DIR": str(tmp_path / "data")},
            reason="a probe runs on the server's machine",
        )
        done = cli("health")
        return done.stdout + done.stderr

    with PostgresNode(tmp_path, postgres.url) as node:
        node.ensure_started()
        postgres.sql("REVOKE UPDATE ON decube.clock FROM decube")
        wait_until(lambda: "writes fail" in health(), "it is unhealthy", 60)
        postgres.sql("GRANT UPDATE ON decube.clock TO decube")
        wait_until(lambda: health() == "healthy\n", "it is healthy again", 60)


def _restore(server: Postgres, backup: Postgres) -> None:
    server.kill()
    backup.kill()
    backup.port = server.port
    backup.start()


def _check_start_finds_rollback(node: PostgresNode) -> None:
    node.start()
    assert node.running.wait(60) == ExitCode.STORE_MISSING, node.last_output()
    node.kill()
    assert "gone back in time" in node.last_output()


async def test_a_second_restore_is_found_by_all_and_reuses_no_revision(tmp_path: Path) -> None:
    """The second restore also loses the acceptance of the first."""

    async def write(node: PostgresNode) -> int:
        node.ensure_started()
        async with remote(node.etcd_address) as store:
            revisions = [await Scene(store, "").put("a") for _ in range(_WRITES)]
        node.stop()
        return revisions[0]

    with quick_postgres() as server, ExitStack() as stack:
        witness = stack.enter_context(PostgresNode(tmp_path / "witness", server.url))
        newcomer = stack.enter_context(PostgresNode(tmp_path / "newcomer", server.url))
        await write(witness)
        first, second = (stack.enter_context(quick_postgres(origin=server)) for _ in range(2))
        _restore(server, first)
        first.sql("SELECT decube.accept_rollback()")
        seen = await write(witness) + _WRITES

        _restore(first, second)
        _check_start_finds_rollback(witness)
        _check_start_finds_rollback(newcomer)
        second.sql("SELECT decube.accept_rollback()")
        assert await write(witness) > seen


def test_a_restarted_server_rejects_an_older_database_and_an_empty_one(tmp_path: Path) -> None:
    def health() -> str:
        owner = InnerCli(
            {"DECUBE_NODE_DATA_DIR": str(tmp_path / "data")},
            reason="a probe runs on the server's machine",
        )
        done = owner("health")
        return done.stdout + done.stderr

    def failure() -> str:
        node.start()
        assert node.running.wait(60) == ExitCode.STORE_MISSING, node.last_output()
        node.kill()
        return node.last_output()

    with quick_postgres() as server, PostgresNode(tmp_path, server.url) as node:
        node.ensure_started()
        cli = InnerCli(
            {"DECUBE_ADDRESS": f"http://{node.rest_address}"},
            reason="it only makes writes that the database loses",
        )
        with quick_postgres(origin=server) as backup:
            assert cli("pods", "create", "lost").returncode == 0
            node.stop()
            _restore(server, backup)
            _check_start_finds_rollback(node)
            backup.sql("SELECT decube.accept_rollback()")
            node.ensure_started()
            backup.kill()
            wait_until(lambda: "PostgreSQL cannot be used" in health(), "it is unhealthy")
            backup.start()
            wait_until(lambda: "PostgreSQL" not in health(), "it is healthy again")
            node.stop()
            backup.reset_database()
            assert "the database of store.url is empty" in failure()
