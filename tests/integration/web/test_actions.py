"""The actions and the editor of the web page, in a real browser with simulated nodes."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.support.browser import accessibility_problems, browser
from tests.support.cli import Cli
from tests.support.orchestrator.server import Orchestrator

if TYPE_CHECKING:
    from collections.abc import Iterator

    from playwright.sync_api import Page

pytestmark = pytest.mark.slow

WEB = "kubernetes/apps/deployments/default/web"
MANIFESTS = """\
apiVersion: v1
kind: Namespace
metadata: {name: shop}
---
apiVersion: v1
kind: ConfigMap
metadata:
\tname: settings
\tnamespace: shop
data: {colour: red}
"""


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Orchestrator]:
    with Orchestrator(tmp_path_factory.mktemp("server")) as opened:
        opened.ensure_started()
        with opened.simulated_nodes(2):
            opened.kubectl("create", "deployment", "web", "--image=web:1", "--replicas=2")
            yield opened


@pytest.fixture(scope="module")
def page(server: Orchestrator) -> Iterator[Page]:
    cli = Cli({"DECUBE_ADDRESS": server.rest_address, "HOME": str(server.directory)})
    code = cli("login", "--web", "-o", "name").stdout.strip()
    with browser() as running:
        tab = running.new_page()
        errors: list[str] = []
        tab.on("pageerror", lambda error: errors.append(str(error)))
        tab.on("console", lambda log: errors.append(log.text) if "Policy" in log.text else None)
        tab.goto(f"http://{server.rest_address}/#/sign-in?code={code}")
        tab.get_by_role("button", name="Sign in").click()
        tab.get_by_role("button", name="Sign out").wait_for()
        yield tab
        assert errors == []


def go(page: Page, path: str) -> None:
    page.evaluate("(path) => { location.hash = `#/${path}`; }", path)


def press(page: Page, *buttons: str) -> None:
    for name in buttons:
        page.get_by_role("button", name=name, exact=True).click()


def paste(page: Page, text: str) -> None:
    """Replace the text of the editor."""
    editor = page.get_by_role("textbox", name="YAML")
    editor.press("Control+a")
    editor.evaluate(
        """(element, text) => {
          const clipboardData = new DataTransfer();
          clipboardData.setData("text/plain", text);
          element.dispatchEvent(new ClipboardEvent("paste", { clipboardData, cancelable: true }));
        }""",
        text,
    )


def test_several_objects_are_created_after_their_errors_are_corrected(
    server: Orchestrator, page: Page
) -> None:
    page.get_by_role("link", name="Create from YAML").click()
    paste(page, MANIFESTS)
    press(page, "Line 8", "Indent with spaces")
    paste(page, "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: a}\ndatum: {}\n")
    press(page, "Review…", "Line 4")
    page.get_by_role("alert").get_by_text('unknown field "datum"').wait_for()
    assert accessibility_problems(page) == []
    paste(page, "\ufeff" + MANIFESTS.replace("\t", "  ").replace("\n", "\r\n"))
    press(page, "Review…", "Create")
    page.get_by_role("link", name="ConfigMap shop/settings").wait_for()
    assert "colour: red" in server.kubectl("get", "cm", "settings", "-n", "shop", "-o", "yaml")


def test_a_deployment_is_scaled_and_rolled_back(server: Orchestrator, page: Page) -> None:
    server.kubectl("set", "image", "deployment/web", "web=web:2")
    go(page, WEB)
    press(page, "Scale…")
    page.get_by_role("dialog").get_by_label("Replicas").fill("3")
    press(page, "Scale")
    page.get_by_text("3 of 3 replicas ready").wait_for()
    press(page, "Roll back…")
    page.get_by_role("dialog").locator("ins").get_by_text("web:1").wait_for()
    assert accessibility_problems(page) == []
    press(page, "Roll back to revision 1")
    page.get_by_text("3 of 3 pods available").wait_for()
    stored = server.kubectl("get", "deployment", "web", "-o", "yaml", "--show-managed-fields")
    assert "image: web:1" in stored
    assert "manager: decube-web" in stored


def test_an_edit_keeps_other_changes_and_reports_a_conflict(
    server: Orchestrator, page: Page
) -> None:
    server.kubectl("create", "configmap", "flags", "--from-literal=a=old", "--from-literal=b=old")
    go(page, "kubernetes/core/configmaps/default/flags?tab=yaml")
    page.get_by_role("button", name="Discard").wait_for()
    page.get_by_role("textbox", name="YAML").get_by_text("a: old").click()
    page.keyboard.press("End")
    page.keyboard.type("er")
    press(page, "Review changes…")
    page.locator("ins").get_by_text("a: older").wait_for()
    server.kubectl("patch", "configmap", "flags", "-p", '{"data": {"a": "new", "b": "new"}}')
    press(page, "Save")
    page.get_by_role("alert").get_by_text("data.a", exact=True).wait_for()
    press(page, "Overwrite")
    page.get_by_text("Saved.").wait_for()
    data = server.kubectl("get", "configmap", "flags", "-o", "jsonpath={.data}")
    assert data == '{"a":"older","b":"new"}'


def test_a_drain_needs_consent_for_a_pod_without_a_controller(
    server: Orchestrator, page: Page
) -> None:
    server.kubectl("run", "alone", "--image=a", '--overrides={"spec":{"nodeName":"simulated-0"}}')
    go(page, "kubernetes/core/nodes/-/simulated-0")
    press(page, "Drain…")
    consent = page.get_by_label("without a controller")
    consent.wait_for()
    assert page.get_by_role("button", name="Drain", exact=True).is_disabled()
    consent.check()
    press(page, "Drain")
    page.get_by_text("Drained.", exact=True).wait_for()
    assert accessibility_problems(page) == []
    assert "simulated-0" not in server.kubectl("get", "pods", "-o", "wide")
    press(page, "Close", "Uncordon")
    page.get_by_text("The node accepts pods again").wait_for()
