"""`decube apps run`, `exec` and `cp`, and scheduled tasks, on a real node."""

from __future__ import annotations

import json
import os
import signal
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.nodes.images import Image
from tests.support.nodes.machines import cluster_of_machines
from tests.support.tools import require
from tests.support.users import logged_in
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from tests.support.cli import Cli

# The entrypoint shows that it has run.
SETTINGS: dict[str, object] = {"Entrypoint": ["/bin/env", "ENTERED=yes"]}
WITHOUT_SHELL: dict[str, Any] = {"bin/sh": "a-link-to-nothing"}
COMPOSE = """
name: shop
services:
  web:
    image: shop:1
    stop_grace_period: 1s
    command: [httpd, -f, -p, "80"]
    environment: {WORD: hello}
    expose: [80]
    volumes: ["data:/data"]
    healthcheck: {test: "true", interval: 1s}
  worker:
    image: shop:1
    scale: 0
    command: [sh, -c, 'echo "$$(echo own) $$ENTERED"']
  bare:
    image: bare:1
    scale: 0
volumes: {data: }
"""
SWEEP = ["sh", "-c", "echo $$WORD $$ENTERED | tee /data/swept; exit 3"]
TASKS = json.dumps({"tasks": {"sweep": {"schedule": "* * * * *", "command": SWEEP}}})


@pytest.fixture(scope="module")
def file(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return tmp_path_factory.mktemp("shop") / "compose.yaml"


@pytest.fixture(scope="module")
def cli(file: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cli]:
    """Return a developer, who has deployed the application."""
    with cluster_of_machines(tmp_path_factory.mktemp("cluster"), ("one",)) as cluster:
        images = cluster.agents[0].images
        images.mkdir()
        shop, bare = Image(settings=SETTINGS), Image(files=WITHOUT_SHELL)
        (images / "shop.tar").write_bytes(shop.archive("docker.io/library/shop:1"))
        (images / "bare.tar").write_bytes(bare.archive("docker.io/library/bare:1"))
        cluster.kubectl("create", "namespace", "shop")
        path = f"{require('decube-compose').parent}{os.pathsep}{os.environ['PATH']}"
        user = logged_in(cluster, "edit", "shop").with_variables(PATH=path)
        file.write_text(COMPOSE)
        user.succeed("deploy", "-f", str(file), "--timeout", "3m")
        yield user.in_own_process()


def objects(cli: Cli, kinds: str, *flags: str) -> list[dict[str, Any]]:
    return list(json.loads(cli.succeed("get", kinds, "-n", "shop", "-o", "json", *flags))["items"])


def runs(cli: Cli) -> list[dict[str, Any]]:
    return objects(cli, "jobs,pods", "-l", "decube.io/task-of")


def test_a_run_has_the_settings_of_its_service_and_its_own_streams(cli: Cli) -> None:
    script = 'cat >/data/typed; echo "$WORD $ENTERED"; echo error >&2; exit 42'
    done = cli("apps", "run", "web", "--name", "shop", "--", "sh", "-c", script, typed="input")
    assert (done.returncode, done.stdout, done.stderr) == (42, "hello yes\n", "error\n")
    done = cli("apps", "exec", "web", "--name", "shop", "--", "cat", "/data/typed")
    assert (done.returncode, done.stdout, done.stderr) == (0, "input", "")
    assert not cli("exec", "-n", "shop", "deploy/web", "--", "true").stderr
    wait_until(lambda: not runs(cli), "the run is gone")


def test_files_are_copied_both_ways(cli: Cli, tmp_path: Path) -> None:
    content = bytes(range(256)) * 1000
    (tmp_path / "site/a b").mkdir(parents=True)
    (tmp_path / "site/a b/-file").write_bytes(content)

    def copy(source: object, target: object) -> str:
        done = cli("apps", "cp", str(source), str(target), "--name", "shop")
        assert bool(done.returncode) == bool(done.stderr)
        return done.stderr

    assert not copy(tmp_path / "site", "web:/data")
    assert not copy("web:/data/site", tmp_path / "back")
    assert not copy("web:data/site/a b/-file", tmp_path)
    assert (tmp_path / "back/a b/-file").read_bytes() == content
    assert (tmp_path / "-file").read_bytes() == content
    assert "No such file" in copy("web:/absent", tmp_path / "absent")
    assert not (tmp_path / "absent").exists()


@pytest.mark.slow
def test_a_run_can_have_a_terminal_or_the_command_of_its_service(cli: Cli) -> None:
    arguments = ("apps", "run", "web", "--name", "shop", "--", "sh")
    code, shown = cli.on_a_terminal(*arguments, typed="tty; exit 3\n", after="# ")
    assert code == 3
    assert "/dev/pts/" in shown
    assert cli.succeed("apps", "run", "worker", "--name", "shop") == "own yes\n"


@pytest.mark.slow
def test_a_run_needs_no_shell(cli: Cli) -> None:
    done = cli("apps", "run", "bare", "--name", "shop", "--", "cat", "/$(absent)")
    assert done.returncode == 1
    assert "/$(absent)" in done.stdout
    assert "has no /bin/sh" in done.stderr


@pytest.mark.slow
@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGKILL])
def test_a_run_gets_no_requests_and_ends_with_its_command(cli: Cli, number: int) -> None:
    command = ("sh", "-c", "echo started; httpd -f -p 80")
    with cli.start("apps", "run", "web", "--name", "shop", "--no-stdin", "--", *command) as process:
        assert process.stdout is not None
        assert process.stdout.readline() == "started\n"
        endpoints = [e for item in objects(cli, "endpointslices") for e in item["endpoints"] or ()]
        assert not [e for e in endpoints if "-run-" in e["targetRef"]["name"]]
        process.send_signal(number)
        process.wait(60)
    wait_until(lambda: not runs(cli), "the run is gone", limit_s=150)


@pytest.mark.slow
def test_a_task_runs_beside_its_service_and_its_failure_is_a_problem(cli: Cli, file: Path) -> None:
    def has_problem() -> bool:
        return "web-sweep" in cli("doctor", "-o", "json").stdout

    file.write_text(COMPOSE.replace("    expose:", f"    x-decube: {TASKS}\n    expose:"))
    try:
        cli.succeed("deploy", "-f", str(file))
        wait_until(has_problem, "the task has failed", limit_s=150)
        assert "hello yes" in cli.succeed("apps", "logs", "shop", "web.sweep")
        assert cli.succeed("apps", "exec", "web", "--name", "shop", "cat", "/data/swept")
        assert cli("apps", "status", "shop").returncode == 0
    finally:
        file.write_text(COMPOSE)
        cli.succeed("deploy", "-f", str(file), "--allow", "remove-service")
    wait_until(lambda: not runs(cli) and not has_problem(), "the task is removed")
