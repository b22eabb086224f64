"""The list of applications shows what `decube deploy` has done."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.support.browser import accessibility_problems, browser, visit
from tests.support.cli import InnerCli
from tests.support.orchestrator.server import Orchestrator
from tests.support.tools import require

if TYPE_CHECKING:
    from pathlib import Path

COMPOSE = """
name: shop
services:
  web: {image: "web:1", healthcheck: {test: "true"}, deploy: {placement: {constraints: [%s]}}}
"""


@pytest.mark.slow
def test_a_failed_deployment_is_shown_beside_the_running_revision(tmp_path: Path) -> None:
    file = tmp_path / "compose.yaml"
    with Orchestrator(tmp_path) as server, browser() as chromium:
        server.ensure_started()
        variables = {"DECUBE_ADDRESS": server.rest_address, "HOME": str(tmp_path)}
        cli = InnerCli(
            variables | {"PATH": str(require("decube-compose").parent)},
            reason="it prepares the page",
        )
        with server.simulated_nodes(1), visit(chromium, server.rest_address) as page:
            file.write_text(COMPOSE % "")
            assert cli("deploy", "-f", str(file)).returncode == 0
            file.write_text(COMPOSE % "node.hostname==absent")
            failed = cli("deploy", "-f", str(file), "--timeout", "1s")
            assert "revision 1 is running" in failed.stderr

            page.get_by_role("link", name="Sign in").first.click()
            code = cli("login", "--web", "-o", "name").stdout.strip()
            page.get_by_label("Its code, or your token").fill(code)
            page.get_by_role("button", name="Sign in").click()
            page.get_by_role("button", name="Sign out").wait_for()
            page.get_by_role("link", name="Applications").click()
            page.get_by_text("1 of 1 ready").wait_for()
            page.get_by_text("failed", exact=True).wait_for()
            assert accessibility_problems(page) == []
            page.get_by_role("link", name="shop").click()
            page.get_by_role("link", name="web", exact=True).wait_for()
            page.get_by_text("shop does not survive the loss of simulated-0.").wait_for()
            assert accessibility_problems(page) == []
