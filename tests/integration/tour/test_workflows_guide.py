"""The guide to workflows works as it is written."""

from __future__ import annotations

import shutil
from typing import TYPE_CHECKING

import pytest
from tests.support.manual.guide import Guide
from tests.support.manual.pages import ROOT

if TYPE_CHECKING:
    from pathlib import Path

pytestmark = pytest.mark.slow


def test_a_release_is_built_approved_deployed_and_rolled_back(tmp_path: Path) -> None:
    with Guide("workflows.md", tmp_path) as guide:
        machine = guide.add_machine(
            reason="the guide starts the server and executors, and reads their files"
        )
        terminal = machine.terminal
        shutil.copytree(ROOT / "examples", machine.home / "examples")
        terminal.run("decube up")
        guide.run("decube access init", terminal)
        guide.placeholders["decube executor start"] = "decube executor start --user root"
        for command in guide.commands("decube executor start"):
            assert terminal.attempt(command).code == 0
        terminal.wait_for("decube executor list | grep -c role=", "6")
        guide.run("decube apply", terminal)

        guide.run("RUN=$(decube jobs run", terminal)
        terminal.wait_for("decube jobs steps $RUN", "AWAITING_APPROVAL")
        guide.run("decube jobs steps", terminal)
        assert "ada" in terminal.attempt("decube jobs approve $RUN").output
        approve, watch = guide.commands("decube jobs approve")
        terminal.run(approve)
        assert "rollback: SKIPPED" in terminal.run(watch)

        guide.run("touch", terminal)
        terminal.wait_for("decube jobs steps $RUN", "AWAITING_APPROVAL")
        terminal.run(approve)
        assert terminal.attempt(watch).code == 1
        guide.run("decube jobs steps", terminal)
        guide.run("decube jobs logs", terminal)
        assert terminal.run("cat sites/*/current/index.txt").splitlines() == ["shop 1.0"] * 5

        assert "build: SUCCEEDED (reused from" in guide.run("rm sites", terminal)
        guide.run("cat sites", terminal)
        assert terminal.run("cat sites/*/current/index.txt").splitlines() == ["shop 1.1"] * 5

        guide.run("cat > purge.yaml", terminal)
        terminal.wait_for("decube jobs steps $RUN", "AWAITING_APPROVAL")
        guide.run("decube jobs steps", terminal)
        guide.run("decube jobs approve", terminal)
        guide.run("decube jobs logs", terminal)
