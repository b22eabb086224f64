"""The commands of the guide to jobs, and those of the API page about them, work without changes."""

from __future__ import annotations

import re
import subprocess
from pathlib import Path
from typing import TYPE_CHECKING

import pytest
from tests.support.cli import COMMAND_SECONDS_MAX
from tests.support.jobs.executor_process import ExecutorProcess

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from tests.support.node import NodeProcess

ROOT = Path(__file__).resolve().parents[3]
GUIDE = ROOT / "docs/guides/jobs.md"


def block(page: Path, start: str) -> str:
    """Return the code block of a page that contains a line with this start."""
    blocks = re.findall(r"^```\w+\n(.*?)^```$", page.read_text(), flags=re.MULTILINE | re.DOTALL)
    return next(block for block in blocks if re.search(f"^{re.escape(start)}", block, re.MULTILINE))


@pytest.fixture
def shell(node: NodeProcess, tmp_path: Path) -> Iterator[Callable[[str], str]]:
    """Run commands next to a server and an executor, and return their output."""
    node.ensure_started()
    executor = ExecutorProcess(tmp_path / "executor", node.rest_address)
    executor.start()

    def run(script: str) -> str:
        script = script.replace("localhost:8080", node.rest_address)
        done = subprocess.run(
            ["bash", "-eu", "-c", script.replace(".decube/", f"{node.directory}/data/")],
            env={
                "PATH": f"{ROOT / '.venv' / 'bin'}:/usr/local/bin:/usr/bin:/bin",
                "DECUBE_ADDRESS": node.rest_address,
                "HOME": str(tmp_path),
            },
            cwd=tmp_path,
            capture_output=True,
            text=True,
            check=False,
            timeout=COMMAND_SECONDS_MAX,
        )
        assert done.returncode == 0, done.stderr
        return done.stdout

    yield run
    executor.close()


def test_the_job_of_the_guide_is_published(shell: Callable[[str], str], tmp_path: Path) -> None:
    (tmp_path / "greet.yaml").write_text(block(GUIDE, "# greet.yaml"))
    described = shell(block(GUIDE, "decube jobs create -f greet.yaml"))
    assert "Greets somebody" in described
    assert "one of Hello, Good morning" in described


@pytest.mark.requires("curl")
def test_a_job_is_published_and_run_with_curl(shell: Callable[[str], str]) -> None:
    printed = shell(block(ROOT / "docs/reference/api.md", "api jobs --json")).splitlines()
    assert '"state":"SUCCEEDED"' in printed[-2]
    assert printed[-1] == "hello"
