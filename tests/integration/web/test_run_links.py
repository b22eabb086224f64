"""The history of an object leads to the run that has changed it."""

from __future__ import annotations

from typing import TYPE_CHECKING

from tests.support.browser import accessibility_problems, browser
from tests.support.jobs.executor_process import ExecutorProcess
from tests.support.jobs.runbooks import Shop, tools_on_path
from tests.support.orchestrator.server import Orchestrator

if TYPE_CHECKING:
    from pathlib import Path


def test_a_change_links_to_the_step_of_its_run(tmp_path: Path) -> None:
    with Orchestrator(tmp_path) as node, browser() as chromium:
        node.ensure_started()
        shop, executor = Shop(node), ExecutorProcess(tmp_path / "executor", node.rest_address)
        executor.start(*shop.executor_options(executor), environment=tools_on_path())
        try:
            step = {"name": "make", "command": ["kubectl", "create", "configmap", "made"]}
            shop.sam.publish("change", steps=[step])
            run_id = shop.rita.wait(shop.rita.start("change"))["id"]
        finally:
            executor.close()
        code = shop.ada.cli("login", "--web", "-o", "name").stdout.strip()
        page = chromium.new_page()
        page.goto(f"http://{node.rest_address}/#/sign-in?code={code}")
        page.get_by_role("button", name="Sign in", exact=True).click()
        page.get_by_role("heading", name="Overview").wait_for()
        page.evaluate("location.hash = '#/kubernetes/core/configmaps/shop/made'")
        page.get_by_role("tab", name="History").click()
        page.get_by_text("requested by rita").wait_for()
        assert accessibility_problems(page) == []
        page.get_by_role("link", name=f"run {run_id} of shop/change").click()
        page.get_by_text("configmap/made created").wait_for()
