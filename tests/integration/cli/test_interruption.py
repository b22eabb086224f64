"""Ctrl-C at a question and during a long request."""

from __future__ import annotations

import json
import os
import pty
import signal
import subprocess
import sys
from typing import TYPE_CHECKING

import pytest
from tests.support.cli import press_ctrl_c

from decube.cli.main import run

if TYPE_CHECKING:
    from collections.abc import Iterator

    from tests.support.cli import Cli

pytestmark = pytest.mark.role("admin")
PROGRAM = """
import os, pathlib, signal, threading
from decube.cli.terminal.confirmation import confirm

def interrupt():
    status = pathlib.Path(f"/proc/self/task/{os.getpid()}/stat")
    while status.read_text().rpartition(")")[2].split()[0] != "S":
        pass  # the main thread does not wait for input yet
    signal.pthread_kill(threading.get_ident(), signal.SIGINT)

signal.signal(signal.SIGINT, signal.default_int_handler)  # a background job ignores it
threading.Thread(target=interrupt, daemon=True).start()
try:
    confirm("delete everything", yes=False)
except KeyboardInterrupt:
    print("interrupted")
"""


@pytest.fixture
def ignored_signals() -> Iterator[None]:
    """Ignore signals as a shell does for a command in the background."""
    before = signal.signal(signal.SIGINT, signal.SIG_IGN)
    yield
    signal.signal(signal.SIGINT, before)


def test_ctrl_c_at_a_question_ends_the_command_and_changes_nothing(cli: Cli) -> None:
    assert cli("snapshots", "create", "kept").returncode == 0
    code, shown = cli.on_a_terminal(
        "snapshots", "delete", "kept", typed="\x03", after="Continue? [y/N] "
    )
    assert code == 130, shown
    assert cli("snapshots", "get", "kept").returncode == 0


@pytest.mark.requires("Linux")
def test_a_signal_that_another_thread_receives_ends_a_question() -> None:
    """Python runs the handler in the main thread, which hung in a read until the next key."""
    ours, theirs = pty.openpty()
    with os.fdopen(ours, "wb"), os.fdopen(theirs, "rb") as terminal:
        done = subprocess.run(
            [sys.executable, "-c", PROGRAM],
            stdin=terminal,
            capture_output=True,
            text=True,
            check=False,
            timeout=30,
        )
    assert done.stdout == "interrupted\n", done.stderr


@pytest.mark.usefixtures("ignored_signals")
def test_commands_receive_signals_when_the_tests_run_in_the_background(cli: Cli) -> None:
    """Seven tests failed when `make test` ran in the background with SIGINT ignored."""
    with cli.start("pods", "watch") as watch:
        assert watch.stdout is not None
        watch.stdout.readline()
        press_ctrl_c(watch)
        assert watch.wait(30) == 130


def test_the_hint_after_an_interrupted_snapshot_names_it(
    cli: Cli, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """The command ended without a message, but the server completed the snapshot."""

    def interrupt(*_: object) -> None:
        raise KeyboardInterrupt

    for name, value in cli.environment.items():
        monkeypatch.setenv(name, value)
    # Not in the pause between polls: the first one can find the snapshot complete.
    monkeypatch.setattr("decube.cli.snapshots.commands.wait_until_completed", interrupt)
    assert run(["snapshots", "create", "interrupted"]) == 130
    message, hint = capsys.readouterr().err.splitlines()
    snapshot_id = message.rpartition(" ")[2]
    assert message == f"decube: interrupted: the server continues to create {snapshot_id}"
    assert f"`decube snapshots get {snapshot_id}` shows its status" in hint
    found = cli("snapshots", "get", snapshot_id, "-o", "json")
    assert json.loads(found.stdout)["name"] == "interrupted"
    while json.loads(cli("snapshots", "get", snapshot_id, "-o", "json").stdout)["status"] != (
        "completed"
    ):
        pass
    assert cli("snapshots", "delete", snapshot_id, "--yes").returncode == 0
