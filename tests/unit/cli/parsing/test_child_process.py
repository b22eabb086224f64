"""Agents and executors get their parsed options without keeping the parser in memory."""

from __future__ import annotations

import subprocess
import sys
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from pathlib import Path

PROGRAM = """
import sys
from decube.cli.main import run
code = run(sys.argv[1:])
print(code, "cyclopts" in sys.modules)
"""


def run_in_new_process(directory: Path, *arguments: str) -> tuple[list[str], str]:
    """Return the exit code and whether cyclopts was imported, and the messages."""
    done = subprocess.run(
        [sys.executable, "-c", PROGRAM, *arguments],
        capture_output=True,
        text=True,
        check=True,
        timeout=60,
        cwd=directory,
        stdin=subprocess.DEVNULL,
    )
    return done.stdout.split()[-2:], done.stdout + done.stderr


@pytest.mark.parametrize(
    "command",
    [
        ("agent", "--name", "a", "--kubeconfig", "absent.yaml", "--data-dir", "data"),
        ("executor", "start", "--config", "absent.yaml", "--namespace", "a"),
    ],
)
def test_a_service_starts_without_the_parser(command: tuple[str, ...], tmp_path: Path) -> None:
    """Each ends at its first file."""
    result, messages = run_in_new_process(tmp_path, *command)
    assert result == ["2", "False"], messages
    assert "absent.yaml" in messages


@pytest.mark.parametrize(
    ("command", "code", "message"),
    [
        (("agent", "--help"), "0", "Usage: decube agent"),
        (("agent", "--bogus"), "2", "unknown option"),
        (("agent", "--cacert", ""), "2", "--cacert: it is empty"),
        (("agent", "-o", "json", "import", "absent.tar"), "2", "absent.tar"),
    ],
)
def test_other_results_are_reported_once(
    command: tuple[str, ...], code: str, message: str, tmp_path: Path
) -> None:
    result, messages = run_in_new_process(tmp_path, *command)
    assert (result[0], messages.count(message)) == (code, 1), messages
