"""The guide to runbooks works as it is written."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.support.manual.guide import Guide

if TYPE_CHECKING:
    from pathlib import Path

pytestmark = pytest.mark.slow


def test_a_job_scales_a_deployment_and_history_names_it(tmp_path: Path) -> None:
    with Guide("runbooks.md", tmp_path) as guide:
        server = guide.add_machine("kubectl", reason="the guide turns on access control")
        terminal = server.terminal
        terminal.run("export DECUBE_SECURITY_ISSUE_CERTIFICATES=true")
        terminal.run("decube up --orchestrator --rest-address 0.0.0.0:8080")
        guide.placeholders["$start_executor"] = "$start_executor --user root"
        for command in guide.commands("decube access init"):
            assert terminal.attempt(command).code == 0
        terminal.wait_for("decube executor list", "one")
        guide.run("decube jobs create", guide.add_laptop(server, "admin").terminal)
        guide.run("decube jobs run", guide.add_laptop(server, "edit").terminal)
        history = guide.run("decube history", guide.add_laptop(server, "view").terminal)
        assert "of job shop/scale, requested by edit-user" in history
