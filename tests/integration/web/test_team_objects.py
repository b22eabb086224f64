"""What members of a team see of their objects in the web page, with a simulated node."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

import pytest
from playwright.sync_api import expect
from tests.support.browser import accessibility_problems, browser
from tests.support.orchestrator.server import Orchestrator
from tests.support.users import as_owner, logged_in, turn_on_access_control

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from playwright.sync_api import Page

    type SignIn = Callable[..., Page]

SERVICE = """
apiVersion: v1
kind: Service
metadata: {name: db}
spec: {selector: {run: db}, ports: [{port: 5432}]}
"""
PARTLY_INVALID = """\
apiVersion: v1
kind: ServiceAccount
metadata: {name: worker}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: taken}
"""
WRONG_UNIT = """\
apiVersion: v1
kind: Pod
metadata: {name: big}
spec:
  containers:
  - name: main
    image: big:1
    resources:
      limits: {memory: 128MB}
"""


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Orchestrator]:
    with Orchestrator(tmp_path_factory.mktemp("server")) as opened:
        opened.ensure_started()
        turn_on_access_control(opened)
        as_owner(opened, reason="somebody has to create the team").succeed("teams", "apply", "shop")
        with opened.simulated_nodes(1):
            opened.kubectl("-n", "shop", "run", "db", "--image=db:1")
            opened.kubectl("-n", "shop", "create", "-f", "-", given=SERVICE)
            opened.kubectl("-n", "shop", "wait", "--for=condition=Ready", "pod/db")
            yield opened


@pytest.fixture(scope="module")
def sign_in(server: Orchestrator) -> Iterator[SignIn]:
    """Return a function that returns the tab of a user with a role, in some namespaces or all."""
    tabs: dict[tuple[str, ...], Page] = {}
    with browser() as chromium:

        def tab_of(*role: str) -> Page:
            if role not in tabs:
                code = logged_in(server, *role).succeed("login", "--web", "-o", "name").strip()
                page = tabs[role] = chromium.new_page()
                page.goto(f"http://{server.rest_address}/#/sign-in?code={code}")
                press(page, "Sign in")
                page.get_by_role("heading", name="Overview").wait_for()
            return tabs[role]

        yield tab_of


def go(page: Page, path: str) -> None:
    page.evaluate("(path) => { location.hash = `#/${path}`; }", path)


def press(page: Page, *buttons: str) -> None:
    for name in buttons:
        page.get_by_role("button", name=name, exact=True).click()


def test_a_member_reads_the_history_of_the_namespace(sign_in: SignIn) -> None:
    """The page watched the namespace, which a member may only get."""
    page = sign_in("admin", "shop")
    go(page, "kubernetes/core/namespaces/-/shop?tab=history")
    page.get_by_role("link", name="Service db").wait_for()


def test_a_deletion_waits_for_its_plan_and_shows_the_harm(sign_in: SignIn) -> None:
    """It was called a safe change, and its commands had raw backticks."""
    page = sign_in("admin", "shop")
    go(page, "kubernetes/core/services/shop/db")
    press(page, "Delete…")
    plan = page.get_by_role("region", name="Plan")
    expect(plan).to_contain_text("Plan: harm")
    assert "`" not in plan.inner_text()
    expect(page.get_by_role("button", name="Delete", exact=True)).to_be_enabled()
    press(page, "Cancel")


def test_a_creation_keeps_its_namespace_and_can_be_repeated(
    server: Orchestrator, sign_in: SignIn
) -> None:
    """The text came back for `default`, and failed on what its first attempt had created."""
    page = sign_in("admin", "shop")
    page.get_by_role("link", name="Create from YAML").click()
    editor, namespace = page.get_by_role("textbox", name="YAML"), page.get_by_label("Default names")
    expect(namespace).to_have_attribute("placeholder", "shop")
    editor.fill(WRONG_UNIT)
    press(page, "Review…")
    expect(page.get_by_role("alert")).to_contain_text(
        'Line 9 spec.containers[0].resources.limits.memory: "128MB" is not a quantity'
    )
    editor.fill(PARTLY_INVALID)
    namespace.fill("shop")
    page.get_by_role("link", name="ConfigMaps").click()
    page.get_by_role("heading", name="ConfigMaps").wait_for()
    page.get_by_role("link", name="Create from YAML").click()
    expect(namespace).to_have_value("shop")

    press(page, "Review…")
    page.get_by_role("dialog").wait_for()
    server.kubectl("-n", "shop", "create", "configmap", "taken")
    press(page, "Create")
    expect(page.get_by_role("alert")).to_contain_text("already exists")
    editor.fill(PARTLY_INVALID.replace("taken", "free"))
    press(page, "Review…")
    press(page, "Create")
    page.get_by_role("link", name="ConfigMap shop/free").wait_for()


def test_a_viewer_gets_no_button_that_is_denied(sign_in: SignIn) -> None:
    page = sign_in("view", "shop")
    go(page, "create")
    page.get_by_text("Your roles do not allow you to create objects.").wait_for()
    expect(page.get_by_role("link", name="Create from YAML")).to_be_hidden()
    go(page, "kubernetes/core/pods/shop/db?tab=terminal")
    page.get_by_text("You may not open a shell in this pod.").wait_for()


def test_a_load_balancer_has_a_link(server: Orchestrator, sign_in: SignIn) -> None:
    spec = {"type": "LoadBalancer", "loadBalancerClass": "example.com/x", "ports": [{"port": 443}]}
    service = {"apiVersion": "v1", "kind": "Service", "metadata": {"name": "front"}, "spec": spec}
    server.kubectl("create", "-f", "-", given=json.dumps(service))
    status = {"status": {"loadBalancer": {"ingress": [{"ip": "192.0.2.1"}]}}}
    server.kubectl("patch", "service/front", "--subresource=status", "-p", json.dumps(status))
    page = sign_in("cluster-admin")
    go(page, "kubernetes/core/services/default/front")
    link = page.get_by_role("link", name="https://192.0.2.1")
    expect(link).to_have_attribute("href", "https://192.0.2.1:443")


def test_a_healthy_node_has_nothing_red_and_is_deleted_by_its_name(
    server: Orchestrator, sign_in: SignIn
) -> None:
    """The page guessed from a condition's name which status is good."""
    status = {"conditions": [{"type": "DNSDegraded", "status": "False"}]}
    node = {"apiVersion": "v1", "kind": "Node", "metadata": {"name": "new"}, "status": status}
    server.kubectl("create", "-f", "-", given=json.dumps(node))
    page = sign_in("cluster-admin")
    go(page, "kubernetes/core/nodes/-/new")
    expect(page.get_by_text("DNSDegraded: False")).to_have_class("state plain")
    press(page, "Delete…")
    page.get_by_label("Type its name to confirm").fill("new")
    press(page, "Delete")
    page.get_by_text("It was deleted.").wait_for()


def test_a_restore_lists_what_it_affects(server: Orchestrator, sign_in: SignIn) -> None:
    """The page said that all data is as in the snapshot, but a revoked role stays revoked."""
    server.kubectl("create", "clusterrolebinding", "intern", "--clusterrole=view", "--user=eve")
    page = sign_in("cluster-admin")
    logged_in(server, "cluster-admin").succeed("snapshots", "create")
    server.kubectl("delete", "clusterrolebinding", "intern")
    go(page, "snapshots")
    page.get_by_role("button", name="Restore…").first.click()
    expect(page.get_by_role("alertdialog")).to_contain_text("clusterrolebinding/intern: ")
    assert accessibility_problems(page) == []
    press(page, "Keep the data")
