"""The applications, images, backups, alerts, certificates and usage of 0.7.0 all work today."""

from __future__ import annotations

import lzma
import subprocess
import time
from contextlib import closing, contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Any

from tests.compatibility import test_cluster_data
from tests.compatibility.comparing import as_released
from tests.compatibility.test_cluster_data import unpack
from tests.compatibility.write_application_data import (
    decube,
    deploy,
    listed,
    recorded_memory,
    server_on_postgres,
    state,
)
from tests.compatibility.write_cluster_data import state as cluster_state
from tests.support.network.loopback_only import LoopbackOnly
from tests.support.nodes.agent import cluster_of_one
from tests.support.orchestrator.backups import restic_on_path
from tests.support.orchestrator.server import Orchestrator
from tests.support.store.postgres import quick_postgres
from tests.support.tools import require

if TYPE_CHECKING:
    from collections.abc import Iterator

RELEASED = Path(__file__).parent / "released" / "148d583ca"
# The node and the mail server are down, the data directory has moved, and the image is in use.
CHANGING_FIELDS = ("services", "waiting", "error", "location", "updated_at", "used_at")


@contextmanager
def server_of_that_day(directory: Path, written: dict[str, Any]) -> Iterator[Orchestrator]:
    """Run a server without a network, at the time at which the data was written."""
    clock = {
        "LD_PRELOAD": str(require("libfaketime")),
        "FAKETIME": f"{written['written_s'] - time.time_ns() // 10**9:+d}",
        "FAKETIME_DONT_FAKE_MONOTONIC": "1",
        "NO_FAKE_STAT": "1",
    }
    with (
        closing(LoopbackOnly()) as network,
        network.entered(),
        restic_on_path(directory),
        Orchestrator(directory, **clock) as server,
    ):
        server.ensure_started()
        yield server


def read_lines(server: Orchestrator, path: str) -> list[str]:
    return server.kubectl("-n", "shop", "exec", "deploy/web", "--", "cat", path).split()


def test_a_data_directory_opens_with_all_it_had(tmp_path: Path) -> None:
    written = unpack(tmp_path, "application", RELEASED)
    with server_of_that_day(tmp_path, written) as server:
        released = written["state"]
        assert as_released(state(server), released, *CHANGING_FIELDS) == released
        assert written["memory"].items() <= recorded_memory(server).items()


def test_a_node_continues_the_application_and_restores_its_backup(tmp_path: Path) -> None:
    written = unpack(tmp_path, "application", RELEASED)
    (backup,) = written["state"]["backups"]["backups"]
    # The node's certificate expires, so it joins again.
    (tmp_path / "one/data/kubeconfig").unlink()
    with server_of_that_day(tmp_path, written) as server:
        server.kubectl("delete", "node/one")
    with restic_on_path(tmp_path), cluster_of_one(tmp_path) as cluster:
        deploy(cluster, "third")
        decube(cluster, "apps", "rollback", "shop", "--to", "1")
        starts = read_lines(cluster, "/data/starts")
        assert (starts[:2], starts[-2:]) == (["first", "second"], ["third", "first"])

        decube(cluster, "backups", "verify", backup["id"], "-n", "shop")
        file = ("--volume", "data", "--path", "starts", "--to-path", "saved")
        decube(cluster, "backups", "restore", backup["id"], "-n", "shop", *file)
        assert read_lines(cluster, "/data/saved") == ["first", "second"]


def test_the_backups_alone_bring_back_the_image_and_the_application(tmp_path: Path) -> None:
    written = unpack(tmp_path / "lost", "application", RELEASED)
    (location := tmp_path / "location").mkdir()
    (tmp_path / "lost/data/backups").rename(location / "backups")
    settings = {
        "DECUBE_SNAPSHOT_LOCATION": str(location),
        "DECUBE_CLUSTER_SECRET": written["secret"].strip(),
    }
    with restic_on_path(tmp_path), cluster_of_one(tmp_path, **settings) as cluster:
        decube(cluster, "backups", "restore", "-n", "shop")
        cluster.kubectl("-n", "shop", "rollout", "status", "deploy/web")
        assert read_lines(cluster, "/data/starts")[:2] == ["first", "second"]
        (image,) = listed(cluster, "images", "list", "-n", "shop")["images"]
        assert (image["reference"], image["status"]) == (written["image"], "Ready")


def test_the_tables_in_postgres_open(tmp_path: Path) -> None:
    written = unpack(tmp_path, "postgres", RELEASED)
    tables = lzma.decompress((RELEASED / "postgres.sql.xz").read_bytes())
    with quick_postgres() as postgres, server_on_postgres(tmp_path, postgres.url) as server:
        psql = [require("postgres").with_name("psql"), "-Xq", "-vON_ERROR_STOP=1", postgres.url]
        subprocess.run(psql, input=tables, stdout=subprocess.DEVNULL, check=True)
        # A restored dump is another database than the one whose position the server knows.
        postgres.sql("SELECT decube.accept_rollback()")
        server.ensure_started()
        found, released = cluster_state(server, written["tokens"]["ada"]), written["state"]
        assert as_released(found, released, *test_cluster_data.CHANGING_FIELDS) == released
        test_cluster_data.check_use(server, written)
