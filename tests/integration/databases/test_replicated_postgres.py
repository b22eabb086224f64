"""A team runs a replicated PostgreSQL service of a Compose file, on real nodes."""

from __future__ import annotations

import json
import re
from typing import TYPE_CHECKING

import pytest
from tests.support.nodes.databases import MARKS, WAIT_S_MAX, Shop, database_machines
from tests.support.nodes.machines import cut_power
from tests.support.waiting import wait_until

from decube.client.rest import RestClient
from decube.kit.net.unix_sockets import OWNER_SOCKET

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from tests.support.nodes.agent import Cluster

pytestmark = MARKS
KEY = "x-decube: {replicated: true}"
REPLICATED = f"""
services:
  db:
    image: postgres:15
    command: postgres -c work_mem=7MB
    environment: {{POSTGRES_USER: shop, POSTGRES_PASSWORD: s3cr3t}}
    volumes: ["data:/var/lib/postgresql/data", "./init:/docker-entrypoint-initdb.d"]
    healthcheck: {{test: pg_isready -h 127.0.0.1, interval: 1s}}
    networks: [back]
    {KEY}
  app:
    image: postgres:15
    command: [sh, -c, "psql -c 'SELECT FROM orders' && exec sleep 100000"]
    environment: {{PGHOST: db, PGUSER: shop, PGPASSWORD: s3cr3t, PGCONNECT_TIMEOUT: 10}}
    tmpfs: [/var/lib/postgresql/data]
    networks: [back, default]
    stop_grace_period: 1s
    depends_on: {{db: {{condition: service_healthy}}}}
networks:
  back: {{internal: true}}
volumes:
  data:
"""
SINGLE = REPLICATED.replace(KEY, "")
ORDERS = "SELECT string_agg(item, ' ' ORDER BY item) FROM orders"


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    names = ("one", "two", "three", "four")
    with database_machines(tmp_path_factory.mktemp("databases"), names) as cluster:
        yield cluster


@pytest.fixture
def shop(cluster: Cluster, tmp_path: Path) -> Iterator[Shop]:
    shop = Shop(cluster, tmp_path, tmp_path.name.replace("_", "-")[-20:].strip("-"))
    (shop.directory / "init").mkdir()
    (shop.directory / "init/1.sql").write_text("CREATE TABLE orders (item text PRIMARY KEY);")
    (shop.directory / "init/2.sh").write_text("psql -c \"INSERT INTO orders VALUES ('a')\"")
    yield shop
    cluster.kubectl("delete", "namespace", shop.namespace, "--wait=false")


def order(shop: Shop, item: str) -> None:
    shop.query(f"INSERT INTO orders VALUES ('{item}')")  # noqa: S608


def test_a_new_database_has_its_settings_and_outlives_its_application(shop: Shop) -> None:
    shop.deploy(REPLICATED)
    assert shop.query(ORDERS) == "a"
    assert shop.query("SHOW work_mem") == "7MB"
    assert shop.query("SELECT sync_state FROM pg_stat_replication").split() == ["quorum"] * 2
    assert (
        shop.run("apps exec --name shop db", "psql", "-U", "postgres", "-Atc", "SELECT 1") == "1\n"
    )
    logs = shop.run("apps logs shop db --tail 1000")
    assert re.search(r"\[pod/db-pg-1/postgres\] .* LOG:  database system is ready", logs)
    assert "no known problem" in shop.run("why deployment/db")
    for user in (shop.deployer, shop.editor):
        denied = user("get", "clusters.postgresql.cnpg.io", "-n", shop.namespace)
        assert "cannot list" in denied.stderr
    assert "still need" in shop.owner("addons", "disable", "postgres").stderr

    wrong = shop.try_deploy(REPLICATED.replace("7MB", "plenty"))
    assert 'invalid value for parameter "work_mem"' in wrong.stderr
    changed = REPLICATED.replace("7MB", "9MB")
    shop.deploy(changed)
    wait_until(lambda: shop.query("SHOW work_mem") == "9MB", "the setting applies", WAIT_S_MAX)

    order(shop, "b")
    shop.run("apps remove shop --yes")
    wait_until(lambda: not shop.objects("pods"), "the instances have stopped", WAIT_S_MAX)
    renamed = shop.try_deploy(SINGLE.replace("db", "store").replace("initstore", "initdb"))
    assert "store would find data empty" in renamed.stderr
    shop.deploy(changed)
    assert shop.query(ORDERS) == "a b"

    shop.cluster.kubectl("delete", "deployment/db", "-n", shop.namespace, "--cascade=foreground")
    wait_until(lambda: len(shop.objects("pods")) == 1, "the instances have stopped", WAIT_S_MAX)
    assert {"db-pg-1", "db-pg-2", "db-pg-3"} <= shop.objects("pvc").keys()


def test_a_database_is_converted_with_its_data_in_both_directions(shop: Shop) -> None:
    shop.deploy(SINGLE)
    order(shop, "b")
    alpine = shop.try_deploy(REPLICATED.replace("postgres:15", "postgres:15-alpine", 1))
    assert "change its image" in alpine.stderr

    (file := shop.directory / "compose.yaml").write_text(REPLICATED)
    assert "is converted" in shop.attempt(f"plan -f {file}").stdout

    shop.deploy(REPLICATED)
    assert shop.query(ORDERS) == "a b"
    wait_until(lambda: "data" not in shop.objects("pvc"), "the old data are gone", WAIT_S_MAX)
    assert "/data " in shop.run("volumes list --deleted")
    order(shop, "c")
    shop.run("volumes undelete data")
    shop.wait_for("both the volume data and the instances")
    assert "both the volume data" in shop.try_deploy(SINGLE).stderr
    shop.run("delete pvc data")
    shop.run("apps scale --name shop db=0")

    assert "starts empty" not in shop.deploy(SINGLE)
    assert shop.query(ORDERS) == "a b c"
    assert shop.query("SELECT count(*) FROM pg_replication_slots") == "0"
    order(shop, "d")
    wait_until(lambda: "db-pg-1" not in shop.objects("pvc"), "the instances are gone", WAIT_S_MAX)
    assert "decube.io/postgres-stopped" not in shop.run("get deployment/db -o json")


def test_a_backup_is_verified_and_restored_in_place_and_as_a_copy(shop: Shop) -> None:
    shop.deploy(REPLICATED)
    backup = json.loads(shop.run("backups create -o json"))
    assert [v["name"] for v in backup["volumes"] if v["state"] == "Saved"] == ["db-pg-1"]
    order(shop, "b")
    assert "not started" not in shop.run(f"backups verify {backup['id']} --restore")

    restore = f"backups restore {backup['id']} --overwrite --yes"
    assert "decube apps scale db=0" in shop.attempt(restore).stderr
    shop.run("apps scale --name shop db=0")
    shop.run(restore)
    shop.wait_until_whole()
    assert shop.query(ORDERS) == "a"

    copy = f"{shop.namespace}-copy"
    shop.owner.succeed(
        "backups", "restore", backup["id"], "-n", shop.namespace, "--to-namespace", copy
    )
    assert "held" in shop.owner("apps", "status", "shop", "-n", copy).stdout
    shop.owner.succeed("backups", "start", "-n", copy)
    shop.owner.succeed("rollout", "status", "deployment/db", "-n", copy, "--timeout", "10m")
    psql = ("psql", "-U", "postgres", "-Atc", ORDERS, "shop")
    assert (
        shop.owner("apps", "exec", "--name", "shop", "-n", copy, "db", "--", *psql).stdout == "a\n"
    )
    shop.cluster.kubectl("delete", "namespace", copy, "--wait=false")


def test_the_instance_of_a_dead_machine_is_replaced(shop: Shop) -> None:
    """It is the last test, because the machine stays off."""
    shop.deploy(REPLICATED)
    order(shop, "b")
    drained = shop.wait_until_whole().directory.name
    assert "loses all endpoints for a while" in shop.owner("plan", "--survive", "1").stdout
    assert "sends requests to pod/db-pg-" in shop.owner("plan", "--drain", drained).stdout
    shop.owner.succeed("drain", drained, "--delete-emptydir-data", "--timeout", "2m")
    shop.owner.succeed("drain", drained, "--undo")
    node = (dead := shop.wait_until_whole()).directory.name
    assert node != drained

    dead.stop()  # The fixture expects an orderly end. Its containers run on until the cut.
    cut_power(dead)
    shop.wait_for(f"is on {node}, which is not ready")
    wait_until(lambda: shop.detail().startswith("2 of 3"), "a standby is promoted", WAIT_S_MAX)
    assert "another one gets an instance" in shop.attempt("why deployment/db").stdout
    rest = RestClient(f"unix:{shop.cluster.directory / 'data' / OWNER_SOCKET}", 30)
    wait_until(lambda: "DatabaseDegraded" in str(rest.call("GET", "/api/v1/problems")), "an alert")
    # The dead machine's kernel still responds here, so `app` would stay on it for five minutes.
    shop.cluster.kubectl(
        "delete", "pods", "-n", shop.namespace, "-l", "decube.io/service=app", "--force"
    )
    shop.deploy(REPLICATED)
    order(shop, "c")

    shop.cluster.kubectl("delete", "node", node)  # which ends the wait of five minutes
    assert shop.wait_until_whole() is not dead
    assert shop.query(ORDERS) == "a b c"
    dead.containerd.start()
