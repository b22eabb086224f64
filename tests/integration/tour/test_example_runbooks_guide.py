"""The guide to the example runbooks works as it is written, on `decube dev`."""

from __future__ import annotations

import shutil
from typing import TYPE_CHECKING

import pytest
from tests.support.manual.guide import Guide
from tests.support.tools import ROOT

if TYPE_CHECKING:
    from pathlib import Path

pytestmark = pytest.mark.slow


def test_a_team_releases_and_history_names_its_members(tmp_path: Path) -> None:
    with Guide("example-runbooks.md", tmp_path) as guide:
        machine = guide.add_machine(
            "kubectl", reason="the guide runs `decube dev` and makes its users"
        )
        terminal = machine.terminal
        shutil.copytree(ROOT / "examples", machine.home / "examples")
        assert terminal.attempt("decube dev --simulated > dev.log 2>&1 &").code == 0
        terminal.wait_for("cat dev.log", "Stop: Ctrl-C")
        guide.run("decube access init", terminal)
        guide.run("export DECUBE_TOKEN", terminal)
        terminal.wait_for("decube jobs steps $RUN", "AWAITING_APPROVAL")
        history = guide.run("decube jobs approve", terminal)
        assert "of job shop/release (step deploy of run" in history
        assert "requested by sam, approved by ann" in history
        assert "job/shop/dump created" in guide.run("decube apply -n shop", terminal)
