"""`decube pods watch` continues after restarts, and ends by Ctrl-C or a closed pipe."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

import pytest
from tests.support.cli import Cli, press_ctrl_c
from tests.support.users import logged_in, turn_on_access_control

if TYPE_CHECKING:
    import subprocess

    from tests.support.node import NodeProcess


def events(watch: subprocess.Popen[str], count: int) -> list[tuple[str, str]]:
    """Return the next changes. The test's time limit bounds the wait."""
    assert watch.stdout is not None
    found = []
    for _ in range(count):
        text = watch.stdout.readline()
        assert text, f"the watch ended with {watch.wait()}: {watch.communicate()[1]}"
        line = json.loads(text)
        found.append((line["type"], line["pod"]["name"]))
    return found


@pytest.fixture
def cli(node: NodeProcess) -> Cli:
    node.ensure_started()
    turn_on_access_control(node)
    return logged_in(node, "edit")


def end(watch: subprocess.Popen[str]) -> tuple[int, str]:
    """Send the signal of Ctrl-C; return the exit code and the output on stderr."""
    press_ctrl_c(watch)
    _, errors = watch.communicate(timeout=20)
    return watch.returncode, errors


def test_a_watch_prints_existing_pods_and_then_changes(cli: Cli) -> None:
    cli("pods", "create", "before")
    with cli.start("pods", "watch", "-o", "json") as watch:
        assert events(watch, 1) == [("ADDED", "before")]
        cli("pods", "create", "after")
        cli("pods", "update", "after", "--status", "x")
        cli("pods", "delete", "after")
        seen = events(watch, 3)
        assert seen == [("ADDED", "after"), ("MODIFIED", "after"), ("DELETED", "after")]
        assert end(watch) == (130, "")


@pytest.mark.parametrize("how", ["kill", "stop"])
def test_a_watch_continues_after_a_restart_without_repeating_changes(
    cli: Cli, node: NodeProcess, how: str
) -> None:
    cli("pods", "create", "kept")
    with cli.start("pods", "watch", "-o", "json") as watch:
        assert events(watch, 1) == [("ADDED", "kept")]
        cli("pods", "create", "first")
        assert events(watch, 1) == [("ADDED", "first")]
        getattr(node, how)()
        node.ensure_started()
        cli("pods", "create", "second")
        assert events(watch, 1) == [("ADDED", "second")]
        code, errors = end(watch)
        assert code == 130
        assert "trying again" in errors or "continuing" in errors
        assert "Traceback" not in errors


def test_a_watch_that_cannot_connect_fails_with_a_hint(node: NodeProcess) -> None:
    cli = Cli({"DECUBE_ADDRESS": f"http://{node.rest_address}"}, reason="no server is running")
    done = cli("pods", "watch")
    assert done.returncode == 7
    assert "is the server running?" in done.stderr


def test_a_closed_pipe_ends_the_watch_without_a_message(cli: Cli) -> None:
    with cli.start("pods", "watch", "-o", "name") as watch:
        cli("pods", "create", "a")
        assert watch.stdout is not None
        assert watch.stdout.readline() == "pod/a\n"
        watch.stdout.close()
        cli("pods", "create", "b")
        assert watch.wait(timeout=20) == 141
        assert watch.stderr is not None
        assert watch.stderr.read() == ""
