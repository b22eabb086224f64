"""Completion of names in real shells, with a running server."""

from __future__ import annotations

import os
import subprocess
from typing import TYPE_CHECKING

import pytest
from tests.support.users import logged_in
lazy from tests.support.node import NodeProcess

if TYPE_CHECKING:
    from pathlib import Path

    from tests.support.cli import Cli

# Calls the completion function as bash does at Tab.
BASH = """
complete_line() {
  COMP_LINE="$1" COMP_POINT=${#1}
  read -ra COMP_WORDS <<< "$COMP_LINE"
  [[ "$COMP_LINE" == *" " ]] && COMP_WORDS+=("")
  COMP_CWORD=$((${#COMP_WORDS[@]} - 1))
  _decube
  echo "${COMPREPLY[@]}"
}
"""


@pytest.fixture(scope="module")
def cli_with_names(cli: Cli, running: NodeProcess) -> Cli:
    cli("pods", "create", "web-1")
    cli("pods", "create", "db-1", "-n", "prod")
    cli("snapshots", "create", "be$fore; up")
    return logged_in(running, "view")


def run_shell(cli: Cli, *command: str) -> list[str]:
    path = f"{cli.program().parent}:{os.environ['PATH']}"
    done = subprocess.run(
        command,
        env={**os.environ, **cli.environment, "PATH": path},
        capture_output=True,
        text=True,
        check=True,
        timeout=60,
    )
    return done.stdout.splitlines()


def test_bash_completes_names_and_commands(cli_with_names: Cli, tmp_path: Path) -> None:
    lines = ("pods get w", "pods delete -n prod ", "pods list -n p", "snapshots get be", "pods upd")
    calls = "\n".join(f"complete_line 'decube {line}'" for line in lines)
    script = tmp_path / "decube.bash"
    script.write_text(cli_with_names("completion", "print", "bash").stdout)
    assert run_shell(cli_with_names, "bash", "-c", f"source {script}\n{BASH}\n{calls}") == [
        "web-1",
        "db-1",
        "prod",
        r"be\$fore\;\ up",
        "update",
    ]


@pytest.mark.requires("fish")
def test_fish_completes_names(cli_with_names: Cli) -> None:
    lines = ("pods get w", "pods upd", "pods list --output=j", "up --config /etc/passw")
    calls = "".join(f"; complete -C 'decube {line}'" for line in lines)
    printed = run_shell(
        cli_with_names, "fish", "-c", f"decube completion print fish | source{calls}"
    )
    found = [line.partition("\t")[0] for line in printed]
    assert found[:4] == ["web-1", "update", "--output=json", "/etc/passwd"]


@pytest.mark.requires("zsh")
def test_zsh_accepts_the_script(cli_with_names: Cli, tmp_path: Path) -> None:
    script = tmp_path / "_decube"
    script.write_text(cli_with_names("completion", "print", "zsh").stdout)
    assert run_shell(cli_with_names, "zsh", "-n", str(script)) == []
