"""A missing tool is visible on a developer's machine, and fails the gate."""

from __future__ import annotations

import os
import subprocess
import sys
from typing import TYPE_CHECKING

from tests.support.tools import ROOT, STRICT_VARIABLE

if TYPE_CHECKING:
    from pathlib import Path

NEEDS_A_TOOL = '@pytest.mark.requires("zsh")\ndef test_it(): pass'


def run(
    directory: Path, test: str, *, is_gate: bool, folder: str = "."
) -> subprocess.CompletedProcess[str]:
    """Run a test on a machine that has no programs."""
    (directory / folder).mkdir(parents=True, exist_ok=True)
    (directory / folder / "test_it.py").write_text(f"import pytest\n{test}\n")
    environment = {
        **os.environ,
        "PATH": str(directory),
        "PYTHONPATH": str(ROOT),
        "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1",
        STRICT_VARIABLE: str(int(is_gate)),
    }
    command = [sys.executable, "-m", "pytest", "-p", "tests.support.skips"]
    return subprocess.run(
        command, cwd=directory, env=environment, capture_output=True, text=True, check=False
    )


def test_a_missing_tool_is_listed_with_its_installation(tmp_path: Path) -> None:
    done = run(tmp_path, NEEDS_A_TOOL, is_gate=False)
    assert done.returncode == 0
    assert "    1  zsh   apt-get install zsh" in done.stdout


def test_a_missing_tool_fails_the_gate(tmp_path: Path) -> None:
    """Without micromamba, root or Chromium, hundreds of tests were skipped and the gate passed."""
    done = run(tmp_path, NEEDS_A_TOOL, is_gate=True)
    assert done.returncode == 1
    assert "the gate needs zsh: apt-get install zsh" in done.stdout


def test_any_other_skip_fails(tmp_path: Path) -> None:
    done = run(tmp_path, 'def test_it(): pytest.skip("later")', is_gate=False)
    assert done.returncode == 1
    assert "only require() of tests/support/tools.py may skip" in done.stdout


def test_a_unit_test_may_not_need_a_tool(tmp_path: Path) -> None:
    done = run(tmp_path, NEEDS_A_TOOL, is_gate=False, folder="tests/unit")
    assert done.returncode == 1
    assert "`make test` must not need zsh" in done.stdout
