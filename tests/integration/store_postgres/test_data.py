"""Data moves into and out of PostgreSQL: by migration, and by snapshots."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Final

from tests.support.cli import InnerCli
from tests.support.etcd.migration import contents, fill
from tests.support.etcd_clusters.checked_load import call
from tests.support.node import NodeProcess
from tests.support.store.backends import embedded, serving
from tests.support.store.postgres import PostgresNode
from tests.support.users import logged_in, turn_on_access_control
from tools.migration_command import Migrating

from decube.kit.exit_codes import ExitCode

if TYPE_CHECKING:
    from pathlib import Path

    from tools.postgres import Postgres

KEYS: Final = 300


def cli_of(node: NodeProcess) -> InnerCli:
    return InnerCli(
        {"DECUBE_ADDRESS": f"http://{node.rest_address}"},
        reason="it only adds a key to those that move",
    )


def revision_of(node: NodeProcess) -> int:
    return int(call(f"http://{node.etcd_address}", "maintenance/status", {})["header"]["revision"])


async def test_data_moves_to_postgresql_and_back(postgres: Postgres, tmp_path: Path) -> None:
    with PostgresNode(tmp_path, postgres.url) as server:
        server.ensure_started()
        async with embedded() as first, serving(first) as source, embedded() as last:
            await fill(source, KEYS)
            expected = await contents(source)
            async with Migrating.start(source, server.etcd_address, "--yes") as migrating:
                assert (await migrating.finished())["checked"]["keys"] == KEYS
            assert await contents(server.etcd_address) == expected
            assert cli_of(server)("pods", "create", "web").returncode == 0
            async with serving(last) as target:
                async with Migrating.start(server.etcd_address, target, "--yes") as migrating:
                    await migrating.finished()
                found = await contents(target)
            assert found.pop(b"/decube/pods/default/web")
            assert found == expected


def test_a_snapshot_is_restored_into_an_empty_database_and_into_a_directory(
    postgres: Postgres, tmp_path: Path
) -> None:
    location = tmp_path / "snapshots"
    with PostgresNode(tmp_path, postgres.url, DECUBE_SNAPSHOT_LOCATION=str(location)) as old:
        old.ensure_started()
        turn_on_access_control(old)
        logged_in(old, "edit").succeed("pods", "create", "web")
        logged_in(old, "edit").succeed("snapshots", "create")
        revision = revision_of(old)
        old.stop()  # It then records its position, which it otherwise does every 2 seconds.
    (config := tmp_path / "config.yaml").write_text(
        json.dumps({"store": {"backend": "postgres", "url": postgres.url}})
    )
    restore = ("snapshots", "restore", "--from", str(location))
    owner = InnerCli(reason="`restore --from` works on the server's files")
    assert "the store is not empty" in owner(*restore, "--config", str(config)).stderr

    postgres.reset_database()
    assert owner(*restore, "--config", str(config), "--dry-run").returncode == 0
    with PostgresNode(tmp_path, postgres.url) as old:
        old.start()
        assert old.running.wait(60) == ExitCode.STORE_MISSING, old.last_output()

    done = owner(*restore, "--config", str(config))
    assert done.returncode == 0, done.stderr
    done = owner(*restore, "--data-dir", str(tmp_path / "embedded" / "data"))
    assert done.returncode == 0, done.stderr
    for node in (PostgresNode(tmp_path / "new", postgres.url), NodeProcess(tmp_path / "embedded")):
        with node:
            node.ensure_started()
            logged_in(node, "view").succeed("pods", "get", "web")
            assert revision_of(node) > revision + 900_000_000


def test_a_server_that_has_lost_its_backend_setting_says_so(
    postgres: Postgres, tmp_path: Path
) -> None:
    with PostgresNode(tmp_path, postgres.url) as server:
        server.ensure_started()
        assert cli_of(server)("pods", "create", "web").returncode == 0
        server.stop()
        assert "has used PostgreSQL" not in server.log.read_text()
    with NodeProcess(tmp_path) as server:
        server.ensure_started()
        assert "has used PostgreSQL" in server.log.read_text()
