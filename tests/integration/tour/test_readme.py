"""The commands in the README and in the API page print the output that the pages show.

Each `$` line of their console blocks runs in a shell. Its output must match the lines below it,
where `...` matches any text within a line. Only the ports differ, so that the test can run while
another server uses the default ports.
"""

from __future__ import annotations

import os
import re
import subprocess
from pathlib import Path
from typing import TYPE_CHECKING

import pytest
from tests.support.cli import COMMAND_SECONDS_MAX
from tests.support.dev import is_like

from decube.pytest_plugin import temporary_cluster

if TYPE_CHECKING:
    from tests.support.node import NodeProcess

ROOT = Path(__file__).resolve().parents[3]


def steps(text: str) -> list[tuple[str, str]]:
    """Return the commands of all console blocks with their expected output."""
    found = []
    for block in re.findall(r"```console\n(.*?)```", text, flags=re.DOTALL):
        pairs = re.findall(r"^\$ (.*)\n((?:(?!\$ ).*\n)*)", block, flags=re.MULTILINE)
        found += [(command, expected.strip()) for command, expected in pairs]
    return found


def run_step(command: str, environment: dict[str, str]) -> subprocess.CompletedProcess[str]:
    path = f"{ROOT / '.venv' / 'bin'}:{os.environ['PATH']}"
    return subprocess.run(
        ["bash", "-c", command],
        cwd=ROOT,
        env={**os.environ, "PATH": path, "NO_COLOR": "1", **environment},
        capture_output=True,
        text=True,
        check=False,
        timeout=COMMAND_SECONDS_MAX,
    )


def test_the_tour_prints_the_shown_output() -> None:
    tour = steps((ROOT / "README.md").read_text())
    assert len(tour) > 4, "the commands were not found"
    with temporary_cluster("--demo") as cluster:
        for command, expected in tour:
            done = run_step(command, dict(cluster.environment))
            assert is_like(expected, done.stdout), (command, expected, done.stdout, done.stderr)


@pytest.mark.requires("curl")
def test_the_commands_of_the_api_page_print_the_shown_output(node: NodeProcess) -> None:
    node.ensure_started()
    examples = steps((ROOT / "docs/reference/api.md").read_text())
    assert len(examples) > 8, "the commands were not found"
    for command, expected in examples:
        script = command.replace("localhost:8080", node.rest_address)
        done = run_step(script, {"DECUBE_ADDRESS": f"http://{node.rest_address}"})
        assert is_like(expected, done.stdout), (command, expected, done.stdout, done.stderr)


def test_other_output_does_not_match() -> None:
    assert is_like('{"a":"...","b":1}', '{"a":"x","b":1}')
    assert not is_like('{"a":"...","b":1}', '{"a":"x","b":2}')
    assert not is_like("one", "one\ntwo")
