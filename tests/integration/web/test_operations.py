"""The page lists long operations, cancels one, and knows when a deployment was killed."""

from __future__ import annotations

from datetime import timedelta
from typing import TYPE_CHECKING

from playwright.sync_api import expect
from tests.support.browser import accessibility_problems, browser, visit
from tests.support.orchestrator.operations import leave_deployment, request_reboot
from tests.support.orchestrator.server import Orchestrator
from tests.support.orchestrator.teams import Teams

if TYPE_CHECKING:
    from pathlib import Path


def test_operations_are_shown_and_cancelled(tmp_path: Path) -> None:
    with Orchestrator(tmp_path) as server, browser() as chromium:
        server.ensure_started()
        root = Teams(server).root
        plan = request_reboot(root)
        killed = leave_deployment(root.within("default"), "blog", timedelta(minutes=1))
        with visit(chromium, server.rest_address) as page:
            page.get_by_role("link", name="Operations").click()
            page.get_by_text("Sign in to see this").wait_for()
            page.get_by_role("link", name="Sign in").first.click()
            page.get_by_label("Its code, or your token").fill(root.token)
            page.get_by_role("button", name="Sign in").click()
            page.get_by_role("button", name="Sign out").wait_for()

            page.get_by_role("link", name="Applications").click()
            page.get_by_text("interrupted", exact=True).first.wait_for()

            page.get_by_role("link", name="Operations").click()
            page.get_by_role("link", name=killed).click()
            page.get_by_text("Its command was interrupted").wait_for()
            assert page.get_by_role("button", name="Cancel operation").count() == 0

            page.get_by_role("link", name="Operations").click()
            page.get_by_role("link", name=plan).click()
            page.get_by_text("0 of 1 machines").wait_for()
            assert accessibility_problems(page) == []
            page.get_by_role("link", name="Operations").click()
            row = page.get_by_role("row", name=plan)
            row.get_by_role("progressbar").wait_for()
            expect(row.get_by_role("button", name="Cancel")).to_be_in_viewport(ratio=1)
            row.get_by_role("button", name="Cancel").click()
            page.get_by_role("button", name="Stop it").click()
            page.get_by_role("link", name=plan).click()
            page.get_by_text("Root has cancelled it").wait_for()
        assert root.send("GET", "/decube/v1/machine-plan").body["state"] == "cancelled"
