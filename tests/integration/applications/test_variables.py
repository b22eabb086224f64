"""The variables of applications, against a real server with a simulated node."""

from __future__ import annotations

import json
import os
import subprocess
from base64 import b64decode
from contextlib import chdir
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.orchestrator.server import Orchestrator
from tests.support.tools import require
from tests.support.users import logged_in

from decube.applications.names import labels_of, new_object

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from tests.support.cli import InnerCli

ODD = "a $b \"c\" 'd' \\n #e\n\\"
COMPOSE = """
services:
  web:
    image: web:${TAG:-1}
    healthcheck: {test: "true"}
    env_file: [.env, db.env]
    environment: {PASSWORD: "${PASSWORD:?}", LEVEL: "${LEVEL:-info}", PASSED: }
"""
FILES = {"compose.yaml": COMPOSE, ".env": "PASSWORD=first\nLEVEL=debug\nA=1", "db.env": "DB=2"}
VISIBLE = "deployments,replicasets,pods,cronjobs,configmaps,events,persistentvolumeclaims"
RUNNING = {"PASSWORD": "first", "LEVEL": "debug", "A": "1", "DB": "2"}


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Orchestrator]:
    with Orchestrator(tmp_path_factory.mktemp("server")) as running:
        running.ensure_started()
        running.kubectl("create", "namespace", "team")
        with running.simulated_nodes(1):
            running.wait_until_pods_are_scheduled()
            yield running


class Checkout:
    """A directory of an application, and the user who has it."""

    def __init__(self, cli: InnerCli, directory: Path, files: dict[str, str]) -> None:
        self.cli, self.directory = cli, directory
        directory.mkdir(parents=True)
        for name, text in files.items():
            (directory / name).write_text(text)

    def run(self, *words: str, **variables: str) -> subprocess.CompletedProcess[str]:
        with chdir(self.directory):
            return self.cli.with_variables(**variables)(*words, "-n", "team")

    def ok(self, *words: str, **variables: str) -> str:
        done = self.run(*words, **variables)
        assert done.returncode == 0, done.stderr
        return done.stderr + done.stdout

    def fails(self, *words: str, **variables: str) -> str:
        done = self.run(*words, **variables)
        assert done.returncode != 0, done.stderr
        return done.stderr

    def read(self, *words: str) -> Any:  # noqa: ANN401 - JSON
        return json.loads(self.run(*words, "-o", "json").stdout)

    def running(self, service: str = "web") -> dict[str, str]:
        (container,) = self.read("get", "deployment", service)["spec"]["template"]["spec"][
            "containers"
        ]
        secret = self.read("get", "secret", container["envFrom"][0]["secretRef"]["name"])
        return {name: b64decode(value).decode() for name, value in secret["data"].items()}

    def listed(self, field: str, *flags: str) -> dict[str, str]:
        rows = self.read("apps", "env", "list", "--show-values", *flags)["variables"]
        return {row["name"]: row[field] for row in rows}


def developer(server: Orchestrator, user: str, role: str = "edit") -> InnerCli:
    path = f"{require('decube-compose').parent}{os.pathsep}{os.environ['PATH']}"
    return logged_in(server, role, "team", user=user).with_variables(PATH=path)


def test_a_colleague_deploys_without_the_files_and_cannot_replace_them_by_accident(
    server: Orchestrator, tmp_path: Path
) -> None:
    """A deployment without `.env` emptied the running passwords."""
    ann = Checkout(developer(server, "ann"), tmp_path / "ann/shop", FILES)
    bob = Checkout(developer(server, "bob"), tmp_path / "bob/shop", {"compose.yaml": COMPOSE})
    assert "set PASSWORD in .env" in bob.fails("deploy")
    assert "new variables for the cluster: A, LEVEL" in ann.ok("deploy", PASSED=ODD, TAG="1")
    assert "revision 1 of shop" in bob.ok("deploy")
    assert bob.running() == RUNNING | {"PASSED": ODD}

    assert "the cluster for TAG" in bob.fails("deploy", "--dry-run", TAG="2")
    assert "variables that change: TAG" in ann.ok("deploy", "--dry-run", TAG="2")
    assert "the cluster for PASSED" in ann.fails("deploy", "--dry-run", PASSED="")
    (bob.directory / ".env").write_text("PASSWORD=dev\nDEBUG=1")
    (bob.directory / "db.env").write_text("DB=dev")
    assert "the cluster for PASSWORD, db.env:DB" in bob.fails("deploy")
    assert "revision 1 of shop" in bob.ok("deploy", "--variables", "cluster")

    assert "at the next `decube deploy`" in ann.ok("apps", "env", "set", "PASSWORD=second")
    ann.ok("apps", "env", "unset", "LEVEL", "PASSED")
    assert ann.listed("state")["PASSWORD"] == "pending"  # noqa: S105 - no password
    assert "ignoring this machine's PASSWORD" in bob.ok("deploy", "--variables", "local")
    expected = {"PASSWORD": "second", "LEVEL": "info", "A": "1", "DB": "dev", "DEBUG": "1"}
    assert bob.running() == expected
    assert ann.listed("value", "--revision", "1")["LEVEL"] == "debug"
    assert "returns to the stored values of DEBUG, LEVEL," in ann.ok("apps", "rollback")
    assert ann.running() == RUNNING | {"PASSED": ODD}

    ann.ok("apps", "remove")
    assert ann.listed("value")["db.env:DB"] == "dev"


def test_the_variables_of_an_earlier_release_are_recovered_or_asked_for(
    server: Orchestrator, tmp_path: Path
) -> None:
    compose = COMPOSE.replace("web:\n", "old:\n") + "    command: serve --key ${KEY}\n"
    files = FILES | {"compose.yaml": compose, ".env": FILES[".env"]}
    ann = Checkout(developer(server, "ann"), tmp_path / "ann/old", files)
    ann.ok("deploy", KEY="secret")
    # An earlier release leaves neither the application's Secret nor the revision's.
    names = ann.run("get", "secrets", "-o", "name").stdout.split()
    ann.ok("delete", *(name for name in names if "old.variables" in name))

    bob = Checkout(developer(server, "bob"), tmp_path / "bob/old", {"compose.yaml": compose})
    assert "may run with other values of KEY:" in bob.fails("deploy")
    bob.ok("apps", "env", "set", "KEY=secret")
    (bob.directory / ".env").write_text("PASSWORD=dev")
    assert "the cluster for PASSWORD" in bob.fails("deploy")
    (bob.directory / ".env").unlink()
    bob.ok("deploy")
    assert RUNNING.items() <= bob.running("old").items()


def test_variables_are_generated_imported_and_limited(server: Orchestrator, tmp_path: Path) -> None:
    files = {"a.env": "export A='x$y' # note\r\nB=\"${A}\\n\"\r\n", "cut.env": "A=1\nP=pa$word"}
    ann = Checkout(developer(server, "ann"), tmp_path / "ann/tools", files | {"Dockerfile": ""})
    assert ann.read("apps", "env", "import", "a.env") == {"changed": ["A", "B"], "unchanged": []}
    assert "cut.env:2: a $ refers" in ann.fails("apps", "env", "import", "cut.env")
    ann.ok("apps", "env", "set", "--generate", "KEY", "--generate", "A")
    piped = ann.cli("apps", "env", "set", "C", "--name", "tools", "-n", "team", typed="line\n")
    assert piped.returncode == 0, piped.stderr
    values = ann.listed("value")
    assert len(key := values.pop("KEY")) == 32
    assert values == {"A": "x$y", "B": "x$y\n", "C": "line"}
    assert key not in ann.ok("apps", "env", "list") + ann.ok("apps", "env", "list", "-o", "json")

    assert "there is no variable D" in ann.fails("apps", "env", "list", "D")
    assert "more than 64 KiB" in ann.fails("apps", "env", "set", "D=" + "x" * 70_000)
    assert "only letters" in ann.fails("apps", "env", "set", "D E=1")
    eve = Checkout(developer(server, "eve", "view"), tmp_path / "eve/tools", {"Dockerfile": ""})
    assert "variables" in eve.fails("apps", "env", "list")
    assert "variables" in eve.fails("apps", "env", "set", "A=2")


def test_a_viewer_sees_no_value(server: Orchestrator, tmp_path: Path) -> None:
    """Commands, health checks and labels had their variables filled in."""
    compose = """
    services:
      cache:
        image: cache:1
        entrypoint: [start, "${KEY}"]
        command: serve --password ${KEY}
        healthcheck: {test: "ping -a '${KEY}'"}
        post_start: [{command: [login, "${KEY}"]}]
        pre_stop: [{command: [logout, "${KEY}"]}]
        environment: {"odd[0]": "${KEY}"}
        labels: {plain: shown, key: "${KEY}", "a b": "${KEY}"}
        label_file: more.labels
        annotations: ["token=${KEY}", "backups.decube.io/before=save ${KEY}"]
        deploy: {labels: ["${KEY}=1"]}
        volumes: ["data:/data"]
        x-decube: {tasks: {dump: {schedule: "@daily", command: "dump ${KEY}"}}}
    volumes: {data: {labels: {key: "${KEY}"}}}
    """
    files = {"compose.yaml": compose, ".env": "KEY=two hunter2", "more.labels": "more=${KEY}"}
    Checkout(developer(server, "ann"), tmp_path / "ann/seen", files).ok("deploy")
    eve = Checkout(developer(server, "eve", "view"), tmp_path / "eve/seen", {})
    seen = eve.ok("get", VISIBLE, "-o", "json")
    assert "$(COMPOSE_VALUE_1)" in seen
    assert '"plain": "shown"' in seen
    assert "hunter2" not in seen


def test_a_deployment_hides_the_values_in_the_revisions_of_an_earlier_release(
    server: Orchestrator, tmp_path: Path
) -> None:
    compose = """
    services:
      %s:
        {image: a:1, scale: 0, command: serve KEY, healthcheck: {test: ping KEY}, labels: [a=KEY]}
    """
    files = {"compose.yaml": compose.replace("KEY", "opensesame") % "past"}
    ann = Checkout(developer(server, "ann"), tmp_path / "ann/past", files)
    # Like an earlier release, this request has the value in its objects, and no origin.
    request = json.dumps({"objects": ann.read("deploy", "--dry-run")["items"][1:]})
    path = "/decube/v1/deployments/team/past"
    started = json.loads(server.kubectl("create", "--raw", path, "-f-", given=request))
    ann.ok("status", "operations", "wait", started["id"])
    # A Secret that somebody forged into a revision was applied with the next user's permissions.
    name = ("-n", "team", "cm/past.revision-1")
    first = json.loads(server.kubectl("get", *name, "-ojsonpath={.data.revision}"))
    forged = new_object("Secret", "forged", labels_of("past"), data={"key": "AAAA"})
    second = json.dumps(
        first | {"number": 2, "state": "failed", "objects": [*first["objects"], forged]}
    )
    labels = labels_of("past") | {"decube.io/application-revision": "2"}
    metadata = {"name": "past.revision-2", "namespace": "team", "labels": labels}
    header = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata}
    server.kubectl("create", "-f-", given=json.dumps(header | {"data": {"revision": second}}))
    (ann.directory / "compose.yaml").write_text(compose.replace("KEY", "$KEY") % "past")
    assert "forged" not in ann.ok("deploy", "--variables", "local", KEY="another")
    assert "secret/forged" not in ann.ok("get", "secrets", "-o", "name")
    eve = Checkout(developer(server, "eve", "view"), tmp_path / "eve/past", {})
    assert "opensesame" not in eve.ok("get", VISIBLE, "-o", "json")

    ann.ok("apps", "rollback")
    assert "opensesame" not in eve.ok("get", VISIBLE, "-o", "json")
    (container,) = ann.read("get", "deployment", "past")["spec"]["template"]["spec"]["containers"]
    sources = {f"$({e['name']})": e["valueFrom"]["secretKeyRef"] for e in container["env"]}
    source = sources[container["args"][1]]
    secret = ann.read("get", "secret", source["name"])
    assert b64decode(secret["data"][source["key"]]) == b"opensesame"


def test_a_script_changes_the_values_that_its_own_file_has_deployed(
    server: Orchestrator, tmp_path: Path
) -> None:
    """That needed `--variables local`, unlike with 0.7.0."""
    files = {"compose.yaml": "services: {own: {image: a:1, scale: 0, environment: [PIN]}}"}
    ann = Checkout(developer(server, "ann"), tmp_path / "ann/own", files | {".env": "PIN=1"})
    bob = Checkout(developer(server, "bob"), tmp_path / "bob/own", files | {".env": "PIN=1"})
    ann.ok("deploy")
    bob.ok("deploy")
    (bob.directory / ".env").write_text("PIN=2")
    assert "variables that change: PIN" in bob.ok("deploy")
    assert bob.running("own") == {"PIN": "2"}
    assert "the cluster for PIN" in ann.fails("deploy")


@pytest.mark.slow
def test_a_file_in_git_changes_its_values_without_a_question(
    server: Orchestrator, tmp_path: Path
) -> None:
    ann = Checkout(developer(server, "ann"), tmp_path / "ann/shared", FILES)
    (ann.directory / "compose.yaml").write_text(COMPOSE.replace("web:\n", "shared:\n"))
    git = (require("git"), "-C", ann.directory, "-c", "user.name=a", "-c", "user.email=a@a.test")
    for words in (("init", "-q"), ("add", "db.env"), ("commit", "-qm", "one")):
        subprocess.check_call((*git, *words))
    ann.ok("deploy")
    (ann.directory / "db.env").write_text("DB=3")
    bob = Checkout(developer(server, "bob"), tmp_path / "bob/shared", {})
    bob.directory = ann.directory
    assert "the cluster for db.env:DB" in bob.fails("deploy")
    subprocess.check_call((*git, "commit", "-qam", "two"))
    assert "variables that change: db.env:DB" in bob.ok("deploy")
    assert ann.running("shared") == RUNNING | {"DB": "3"}


def test_a_rejected_deployment_stores_no_variable_and_no_login(
    server: Orchestrator, tmp_path: Path
) -> None:
    compose = "services: {%s: {image: 'private.test/a:1', scale: 0, environment: [PIN], %s}}"
    ann = Checkout(developer(server, "ann"), tmp_path / "ann/denied", {})

    def deploy(version: str, keys: str = "") -> subprocess.CompletedProcess[str]:
        logins = {"auths": {"private.test": {"username": "ann", "password": version}}}
        (ann.directory / "config.json").write_text(json.dumps(logins))
        (ann.directory / "compose.yaml").write_text(compose % ("denied", keys))
        return ann.run("deploy", PIN=version, DOCKER_CONFIG=str(ann.directory))

    def stored() -> dict[str, Any]:
        return {
            name: secret["data"]
            for secret in ann.read("get", "secrets")["items"]
            if (name := secret["metadata"]["name"]) == "denied.variables"
            or name.startswith("denied.registry")
        }

    assert "is reserved" in deploy("one", "ports: ['10250:80']").stderr
    assert stored() == {}
    assert deploy("two").returncode == 0
    assert (before := stored()).keys() == {"denied.variables", "denied.registry-private-test"}

    # The last write of a request fails, as when another deployment has just taken the lock.
    server.kubectl("create", "configmap", "denied.revision-2", "-n", "team")
    assert "another command is deploying" in deploy("three").stderr
    assert stored() == before
