"""The page of a server with the usual settings, which has no Kubernetes API."""

from __future__ import annotations

from typing import TYPE_CHECKING

from tests.support.browser import accessibility_problems, browser, visit
from tests.support.cli import Cli
from tests.support.node import NodeProcess

if TYPE_CHECKING:
    from pathlib import Path


def test_pods_of_the_tour_appear_without_kubernetes(tmp_path: Path) -> None:
    """Instead of them, the page showed errors about routes that do not exist."""
    with NodeProcess(tmp_path) as node, browser() as running:
        node.ensure_started()
        cli = Cli(
            {"DECUBE_ADDRESS": node.rest_address, "HOME": str(tmp_path)},
            reason="it is about a server without logins",
        )
        assert cli("pods", "create", "web", "--status", "running").returncode == 0
        with visit(running, node.rest_address) as page:
            page.get_by_text("Healthy").wait_for()
            views = page.get_by_role("navigation", name="Views")
            assert views.get_by_role("link", name="Deployments").count() == 0
            assert page.get_by_role("alert").count() == 0
            views.get_by_role("link", name="Pods").click()
            page.get_by_role("link", name="web").wait_for()
            assert cli("pods", "create", "other", "--label", "app=<b>").returncode == 2
            assert cli("pods", "create", "other", "--label", "app=shop").returncode == 0
            page.get_by_role("link", name="other").click()
            page.get_by_text("app=shop").wait_for()
            assert accessibility_problems(page) == []
            assert cli("pods", "delete", "other").returncode == 0
            page.get_by_text("There is no pod with this name.").wait_for()


def test_empty_lists_name_the_command_that_fills_them(tmp_path: Path) -> None:
    """Their sentences ended in "makes pod", "writes entry" and "grants lease"."""
    with NodeProcess(tmp_path) as node, browser() as running:
        node.ensure_started()
        with visit(running, node.rest_address) as page:
            page.get_by_text("Healthy").wait_for()
            for view in ("Pods", "Keys", "Leases"):
                page.get_by_role("navigation", name="Views").get_by_role("link", name=view).click()
                note = page.locator("main code", has_text="decube").locator("..")
                page.get_by_role("heading", name=view, level=1).wait_for()
                assert note.inner_text().endswith("s one.")


def test_the_modules_of_a_list_are_requested_together(tmp_path: Path) -> None:
    """A link to a list loaded four levels of imports, one after another."""
    with NodeProcess(tmp_path) as node, browser() as running:
        node.ensure_started()
        page = running.new_page()
        page.route("**/views/{objects,object,jobs}.js", lambda route: route.abort())
        with page.expect_request("**/show/widths.js"):
            page.goto(f"http://{node.rest_address}/#/kubernetes/core/pods")
