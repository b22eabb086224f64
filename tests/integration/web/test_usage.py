"""The graphs of usage and the logs of deleted pods, in a real browser."""

from __future__ import annotations

from typing import TYPE_CHECKING

from tests.support.browser import accessibility_problems, browser, checked
from tests.support.cli import InnerCli
from tests.support.orchestrator.usage import MonitoredServer, crashed_pod, sample

if TYPE_CHECKING:
    from pathlib import Path


def test_graphs_are_read_by_keyboard_and_last_logs_stay_text(tmp_path: Path) -> None:
    with MonitoredServer(tmp_path) as server, browser() as running:
        server.ensure_started()
        server.populate()
        usage = {"cpu": 0.25, "cpu_request": 0.1, "cpu_limit": 1, "memory": 2**26}
        server.monitoring("usage", {"samples": [sample(5, usage, volumes={"data": 4096})]})
        server.monitoring("deleted-pods", crashed_pod("web-1", "<b>no database</b>"))
        environment = {"DECUBE_ADDRESS": server.rest_address, "HOME": str(tmp_path)}
        cli = InnerCli(environment, reason="it only signs the browser in")
        code = cli("login", "--web", "-o", "name").stdout.strip()
        page, root = running.new_page(), f"http://{server.rest_address}/#"
        with checked(page, server.rest_address):
            page.goto(f"{root}/sign-in?code={code}")
            page.get_by_role("button", name="Sign in").click()
            page.get_by_role("button", name="Sign out").wait_for()
            page.goto(f"{root}/kubernetes/apps/deployments/shop/web?tab=usage")
            cpu = page.get_by_role("slider", name="CPU over time")
            cpu.locator("canvas").wait_for()
            reading = cpu.get_attribute("aria-valuetext") or ""
            assert reading.endswith("used 250m, requested 100m, limit 1")
            assert page.get_by_role("slider").count() == 4
            cpu.press("ArrowLeft")
            page.locator("[aria-valuetext$='no data']").wait_for()
            assert accessibility_problems(page) == []

            page.set_viewport_size({"width": 360, "height": 700})
            page.get_by_label("Range").select_option("7d")
            page.locator("[aria-valuemax='335'] canvas").first.wait_for()
            assert page.evaluate("document.documentElement.scrollWidth") <= 360
            page.get_by_role("tab", name="Deleted pods").click()
            page.get_by_role("log").get_by_text("<b>no database</b>").wait_for()
            assert accessibility_problems(page) == []
