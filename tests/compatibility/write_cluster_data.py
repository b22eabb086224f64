"""Writes the data of a server with the orchestrator, jobs, tables and users, for each engine.

    python -m tests.compatibility.write_cluster_data tests/compatibility/released/a9347073

This was run on that version; `test_cluster_data.py` opens the result with today's code. Nothing in
it expires. Its keys and tokens belong to no other server.
"""

from __future__ import annotations

import json
import subprocess
import sys
import tarfile
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from tests.support.cli import Cli
from tests.support.jobs.executor_process import ExecutorProcess
from tests.support.orchestrator.server import Orchestrator
from tests.support.peers import peer
from tests.support.waiting import wait_until

from decube.db import AutoIncrement, Table, Unique, sync

ENGINES = ("log", "disk")
KINDS = "secrets,configmaps,services,deployments,replicasets,pods,rolebindings,widgets"
OBJECTS = """
{apiVersion: v1, kind: Namespace, metadata: {name: shop}}
---
{apiVersion: v1, kind: Secret, metadata: {name: db, namespace: shop}, stringData: {key: größer}}
---
{apiVersion: v1, kind: ConfigMap, metadata: {name: web, namespace: shop}, data: {colour: red}}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: widgets.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: {plural: widgets, kind: Widget}
  versions:
  - name: v1
    served: true
    storage: true
    schema: {openAPIV3Schema: {type: object, properties: {size: {type: integer, default: 3}}}}
"""
WIDGET = '{"apiVersion": "example.com/v1", "kind": "Widget", "metadata": {"name": "one"}}'
JOB = {
    "name": "greet",
    "command": ["sh", "-c", 'echo "$name has a key of ${#API_KEY} characters"'],
    "env_vars": {"args": [{"name": "name", "required": True}], "secrets": [{"name": "API_KEY"}]},
}


class Customer(Table):
    """A table of a program that shares the store."""

    id: AutoIncrement = 0
    email: Unique[str]


def server_in(directory: Path, engine: str) -> Orchestrator:
    """Return a server that is not started yet."""
    kept = {"DECUBE_JOBS_HISTORY": "36500d", "DECUBE_JOBS_FILE_HISTORY": "36500d"}
    return Orchestrator(directory, DECUBE_STORE_ENGINE=engine, **kept)


def decube(server: Orchestrator, token: str, *arguments: str, typed: str = "") -> str:
    """Run a client command, and return its output."""
    home = str(server.directory / "home")
    environment = {"DECUBE_ADDRESS": server.rest_address, "HOME": home, "XDG_CONFIG_HOME": home}
    done = Cli({**environment, "DECUBE_TOKEN": token})(*arguments, typed=typed)
    assert done.returncode == 0, done.stderr
    return done.stdout


def run_job(server: Orchestrator, token: str, executor_token: str) -> str:
    """Run the job on a new executor, and return its log."""
    executor = ExecutorProcess(server.directory / "executor", server.rest_address)
    executor.name = "build-1"
    executor.start(environment={"DECUBE_TOKEN": executor_token})
    try:
        return decube(server, token, "jobs", "run", "greet", "name=Ann", "--wait")
    finally:
        executor.stop()


def etcdctl(server: Orchestrator, *arguments: str) -> str:
    """Run etcdctl with the server's etcd port."""
    command = [peer("etcdctl"), f"--endpoints={server.etcd_address}", *arguments]
    return subprocess.run(command, check=True, capture_output=True, text=True).stdout


def write_etcd_users(server: Orchestrator) -> None:
    """Add a user of the etcd port."""
    etcdctl(server, "user", "add", "patroni:password")
    etcdctl(server, "role", "add", "postgres")
    etcdctl(server, "user", "grant-role", "patroni", "postgres")


def write(server: Orchestrator) -> dict[str, str]:
    """Write all that the next start must have. Returns the tokens."""
    server.kubectl("apply", "-f", "-", given=OBJECTS)
    server.kubectl("wait", "--for=condition=Established", "crd/widgets.example.com")
    server.kubectl("-n", "shop", "create", "-f", "-", given=WIDGET)
    server.kubectl("-n", "shop", "create", "deployment", "web", "--image=nginx")
    server.kubectl("-n", "shop", "expose", "deployment", "web", "--port=80")
    wait_until(
        lambda: "Unschedulable" in server.kubectl("-n", "shop", "get", "pods", "-o", "json"),
        "the pod waits for a node",
    )
    with sync.connect(f"http://{server.etcd_address}", namespace="shop") as database:
        database.insert(Customer(email="ann@example.com"))

    ada = json.loads(decube(server, "", "access", "init", "--user=ada", "--yes", "-o", "json"))
    tokens = {"ada": ada["token"]}
    for name, options in {
        "bob": ["bob"],
        "eve": ["eve"],
        "build-1": ["--executor=build-1"],
    }.items():
        created = decube(
            server, tokens["ada"], "access", "tokens", "create", *options, "-o", "json"
        )
        tokens[name] = json.loads(created)["token"]
    (server.directory / "job.json").write_text(json.dumps(JOB))
    for command in (
        "access grant view --user bob -n shop",
        "access tokens revoke --user eve",
        f"jobs create -f {server.directory / 'job.json'}",
        "jobs secrets set greet API_KEY",
        "jobs schedule create later greet name=Bob --at 2099-01-01T08:00",
    ):
        decube(server, tokens["ada"], *command.split(), typed="twelve-chars")
    run_job(server, tokens["ada"], tokens["build-1"])
    decube(server, tokens["ada"], "snapshots", "create", "everything")
    return tokens


def state(server: Orchestrator, token: str) -> dict[str, Any]:
    """Return what the server has, as its clients see it."""

    def listed(*command: str) -> Any:  # noqa: ANN401 - JSON
        return json.loads(decube(server, token, *command, "-o", "json"))

    objects = json.loads(server.kubectl("-n", "shop", "get", KINDS, "-o", "json"))["items"]
    for item in objects:
        del item["metadata"]["resourceVersion"]  # a restore raises it
    runs = listed("jobs", "runs")
    return {
        "authority": server.kubeconfig.with_name("ca.crt").read_text(),
        "objects": objects,
        "jobs": listed("jobs", "list"),
        "schedules": listed("jobs", "schedule", "list"),
        "runs": runs,
    }


def main(target: Path) -> None:
    """Write `ENGINE.tar.xz`, and `ENGINE.json` with what is in it."""
    for engine in ENGINES:
        with TemporaryDirectory() as scratch, server_in(Path(scratch), engine) as server:
            server.ensure_started()
            write_etcd_users(server)
            tokens = write(server)
            found = {"tokens": tokens, "state": state(server, tokens["ada"])}
            text = json.dumps(found, indent=1, ensure_ascii=False, sort_keys=True)
            (target / f"{engine}.json").write_text(text + "\n")
            server.stop()
            with tarfile.open(target / f"{engine}.tar.xz", "w:xz") as archive:
                archive.add(Path(scratch) / "data", "data")


if __name__ == "__main__":
    main(Path(sys.argv[1]))
