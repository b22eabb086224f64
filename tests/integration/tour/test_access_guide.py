"""A team of three protects its server with the commands of the guide alone."""

from __future__ import annotations

import os
import re
import subprocess
from pathlib import Path
from typing import TYPE_CHECKING

import pytest
from tests.support.cli import COMMAND_SECONDS_MAX, Cli
from tests.support.node import DECUBE
from tests.support.users import laptop_beside

if TYPE_CHECKING:
    from tests.support.node import NodeProcess

GUIDE = Path(__file__).resolve().parents[3] / "docs/operate/access.md"


def blocks_of(section: str) -> list[str]:
    """Return the shell commands of a section."""
    _, _, text = GUIDE.read_text().partition(f"\n## {section}\n")
    return re.findall(r"```sh\n(.*?)```", text.partition("\n## ")[0], flags=re.DOTALL)


def commands(section: str) -> list[list[list[str]]]:
    """Return the arguments of each `decube` command, by code block."""
    blocks = blocks_of(section)
    lines = [
        [line.partition("#")[0].split()[1:] for line in block.splitlines()] for block in blocks
    ]
    assert all(lines)
    return lines


@pytest.mark.requires("curl")
def test_a_team_of_three_protects_its_server(node: NodeProcess, tmp_path: Path) -> None:
    node.ensure_started()
    environment = {"DECUBE_ADDRESS": node.rest_address}
    ada = Cli(
        {**environment, "XDG_CONFIG_HOME": str(tmp_path / "ada")},
        reason="only the owner of a server can turn on access control",
    )
    bob, eve, stranger = (
        laptop_beside(node, tmp_path / name).with_variables(**environment)
        for name in ("bob", "eve", "stranger")
    )
    [[init], invitations, [login, *checks]] = commands("Protect a server for a team")
    assert ada(*init).returncode == 0
    tokens = [ada(*command).stdout for command in invitations]
    for user, token in ((bob, tokens[0]), (eve, tokens[2])):
        done = user(*login, typed=token)
        assert done.returncode == 0, done.stderr
    assert [bob(*command).returncode for command in checks] == [0, 0]
    assert [eve(*command).returncode for command in checks] == [0, 11]
    assert bob("pods", "create", "a").returncode == 0
    assert eve("pods", "list", "-o", "name").stdout == "pod/a\n"
    assert eve("pods", "delete", "a").returncode == 11
    assert stranger("pods", "list").returncode == 10

    for section, expected in (("Roles", "eve"), ("Tokens", "decube_http_requests_total")):
        [script] = blocks_of(section)
        done = subprocess.run(
            ["bash", "-eu", "-c", script.replace("localhost:8080", node.rest_address)],
            cwd=tmp_path,
            env={**os.environ, **ada.environment, "PATH": f"{DECUBE.parent}:{os.environ['PATH']}"},
            capture_output=True,
            text=True,
            check=True,
            timeout=COMMAND_SECONDS_MAX,
        )
        assert expected in done.stdout
