"""Writes the data of a server and its node with an application, and of a server on PostgreSQL.

    python -m tests.compatibility.write_application_data tests/compatibility/released/148d583ca

This was run as root on that version; `test_application_data.py` opens the result with today's code.
Certificates, usage and the logs of deleted pods age, so `written_s` says when they were written.
Its keys and tokens belong to no other server.
"""

from __future__ import annotations

import json
import lzma
import subprocess
import sys
import tarfile
import time
from contextlib import chdir
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import TYPE_CHECKING, Any

from tests.compatibility import write_cluster_data
from tests.compatibility.write_workflow_data import cluster_secret
from tests.support.cli import Cli
from tests.support.network.pebble import ADDRESS, running_pebble
from tests.support.nodes.agent import cluster_of_one
from tests.support.nodes.containerd import IMAGE
from tests.support.orchestrator.backups import restic_on_path
from tests.support.orchestrator.https import ingress, wait_for_certificate
from tests.support.orchestrator.image_archives import write_docker_archive
from tests.support.orchestrator.server import Orchestrator
from tests.support.store.postgres import quick_postgres
from tests.support.tools import require
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from tests.support.nodes.agent import Cluster

COMPOSE = """
name: shop
services:
  web:
    image: %s
    command: [sh, -c, 'echo "$$RELEASE" >> /data/starts; echo "$$RELEASE runs"; sleep 9999']
    environment: {RELEASE: %s}
    stop_grace_period: 1s
    volumes: ["data:/data"]
volumes: {data: {}}
"""
NEVER = "0 0 29 2 *"
"""The rarest schedule."""


def decube(server: Orchestrator, *arguments: str) -> str:
    """Run a command as the owner of a server, and return its output."""
    variables = {
        "KUBECONFIG": str(server.kubeconfig),
        "DECUBE_ADDRESS": f"unix:{server.directory}/data/rest.sock",
        "HOME": str(server.directory),
        "PATH": str(require("decube-compose").parent),
    }
    done = Cli(variables)(*arguments)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def listed(server: Orchestrator, *arguments: str) -> Any:  # noqa: ANN401 - JSON
    """Return the JSON of a command."""
    return json.loads(decube(server, *arguments, "-o", "json"))


def deploy(server: Orchestrator, release: str) -> None:
    """Deploy a revision of the application `shop`."""
    (server.directory / "compose.yaml").write_text(COMPOSE % (IMAGE, release))
    with chdir(server.directory):
        decube(server, "deploy")


def write_application(cluster: Cluster) -> str:
    """Write an image, two revisions with a volume, and their backup. Returns the image."""
    cluster.kubectl("create", "namespace", "shop")
    archive = write_docker_archive(cluster.directory / "tool.tar", [b"base", b"top"])
    image = listed(cluster, "images", "push", str(archive), "-n", "shop")["reference"]
    cluster.kubectl("-n", "shop", "create", "deploy", "tool", f"--image={image}", "--replicas=0")
    for release in ("first", "second"):
        deploy(cluster, release)
    cluster.kubectl("-n", "shop", "exec", "deploy/web", "--", "grep", "second", "/data/starts")
    decube(cluster, "backups", "create", "-n", "shop")
    decube(cluster, "backups", "verify", "-n", "shop")
    decube(cluster, "backups", "schedule", NEVER, "-n", "shop", "--keep-last", "5")
    return str(image)


def write_certificates(cluster: Cluster) -> None:
    """Write an account of an ACME CA, and a certificate of the Ingress CA."""
    subprocess.run(["ip", "address", "add", f"{ADDRESS}/32", "dev", "lo"], check=True)
    with running_pebble(cluster.directory / "pebble") as pebble:
        decube(cluster, "https", "enable", *pebble.options)
    cluster.kubectl("create", "-f", "-", given=json.dumps(ingress("private", "cluster-ca")))
    wait_for_certificate(cluster, "private")


def write_alerts(cluster: Cluster) -> None:
    """Write a receiver and a silence."""
    mail = ("--mail", "ops@example.com", "--mail-server", "smtp://127.0.0.1:2525", "--no-test")
    decube(cluster, "alerts", "receivers", "add", "ops", *mail)
    decube(cluster, "alerts", "silences", "add", "--name", "one", "--for", "30d")


def recorded_memory(server: Orchestrator) -> dict[str, float]:
    """Return the memory that the application has used, by time."""
    history = listed(server, "top", "history", "deploy/web", "-n", "shop", "--last", "1h")
    samples = zip(history["times"], history["series"].get("memory", ()), strict=False)
    return {str(time_s): value for time_s, value in samples if value is not None}


def state(server: Orchestrator) -> dict[str, Any]:
    """Return what the server has, as its clients see it."""
    secret = json.loads(server.kubectl("get", "secret/private", "-o", "json"))
    return {
        "application": listed(server, "apps", "status", "shop"),
        "images": listed(server, "images", "list", "-n", "shop"),
        "backups": listed(server, "backups", "list", "-n", "shop"),
        "schedules": listed(server, "backups", "schedule", "-n", "shop"),
        "receivers": listed(server, "alerts", "receivers", "list"),
        "silences": listed(server, "alerts", "silences", "list"),
        "https": listed(server, "https", "status"),
        "ingress_ca": decube(server, "https", "ca"),
        "certificate": secret["data"],
        "deleted_logs": decube(server, "logs", "deploy/web", "--deleted", "-n", "shop"),
    }


def server_on_postgres(directory: Path, url: str) -> Orchestrator:
    """Return a server that is not started yet."""
    kept = {"DECUBE_JOBS_HISTORY": "36500d", "DECUBE_JOBS_FILE_HISTORY": "36500d"}
    return Orchestrator(directory, DECUBE_STORE_BACKEND="postgres", DECUBE_STORE_URL=url, **kept)


def _write_json(file: Path, found: dict[str, Any]) -> None:
    file.write_text(json.dumps(found, indent=1, ensure_ascii=False, sort_keys=True) + "\n")


def _write_cluster(target: Path, scratch: Path) -> None:
    with restic_on_path(scratch), cluster_of_one(scratch) as cluster:
        found: dict[str, Any] = {"image": write_application(cluster)}
        write_certificates(cluster)
        write_alerts(cluster)
        found["state"] = state(cluster)
        wait_until(lambda: recorded_memory(cluster), "the usage is recorded", 300)
        decube(cluster, "snapshots", "create", "application")
        found["secret"] = cluster_secret(cluster, "show")
        found["memory"] = recorded_memory(cluster)
        found["written_s"] = time.time_ns() // 10**9
        cluster.agents[0].stop()
        cluster.stop()
    _write_json(target / "application.json", found)
    with tarfile.open(target / "application.tar.xz", "w:xz") as archive:
        for name in ("data", "one/data"):
            archive.add(scratch / name, name)


def _write_postgres(target: Path, scratch: Path) -> None:
    with quick_postgres() as postgres, server_on_postgres(scratch, postgres.url) as server:
        server.ensure_started()
        tokens = write_cluster_data.write(server)
        found = {"tokens": tokens, "state": write_cluster_data.state(server, tokens["ada"])}
        server.stop()
        dump = [require("postgres").with_name("pg_dump"), "--schema=decube", postgres.url]
        (target / "postgres.sql.xz").write_bytes(lzma.compress(subprocess.check_output(dump)))
    _write_json(target / "postgres.json", found)
    with tarfile.open(target / "postgres.tar.xz", "w:xz") as archive:
        archive.add(scratch / "data", "data")


def main(target: Path) -> None:
    """Write the archives, and for each one a JSON file with what is in it."""
    for write in (_write_postgres, _write_cluster):
        with TemporaryDirectory() as scratch:
            write(target.absolute(), Path(scratch))


if __name__ == "__main__":
    main(Path(sys.argv[1]))
