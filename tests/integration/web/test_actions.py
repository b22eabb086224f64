"""The actions and the editor of the web page, in a real browser with simulated nodes."""

from __future__ import annotations

import json
import secrets
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.browser import accessibility_problems, browser
from tests.support.cli import Cli
from tests.support.orchestrator.server import Orchestrator
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from collections.abc import Iterator

    from playwright.sync_api import Browser, Page, Route

CLICKS_MAX = 5
LARGE = 2**53 + 1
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
INVALID_SERVICE = """\
apiVersion: v1
kind: Service
metadata: {name: front}
spec:
  ports:
  - name: http
    port: 80
  - name: "a, spec.type: Invalid value"
    port: 70000
"""
WIDGETS = """\
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: widgets.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: {kind: Widget, plural: widgets}
  versions:
  - name: v1
    served: true
    storage: true
    schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}
    subresources: {scale: {specReplicasPath: .spec.size, statusReplicasPath: .status.size}}
---
apiVersion: example.com/v1
kind: Widget
metadata: {name: gear}
spec: {size: 1}
"""


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Orchestrator]:
    with Orchestrator(tmp_path_factory.mktemp("server")) as opened:
        opened.ensure_started()
        decube(opened, "access", "init", "--user", "ada", "--yes")
        with opened.simulated_nodes(2):
            yield opened


@pytest.fixture(scope="module")
def chromium() -> Iterator[Browser]:
    with browser() as running:
        yield running


@pytest.fixture(scope="module")
def tab(server: Orchestrator, chromium: Browser) -> Page:
    return signed_in(chromium, server, decube(server, "login", "--web", "-o", "name"))


@pytest.fixture
def page(tab: Page) -> Iterator[Page]:
    """Return the shared tab. A test fails on an exception or a violation of the CSP."""
    errors: list[str] = []
    listeners = {
        "pageerror": lambda error: errors.append(str(error)),
        "console": lambda log: errors.append(log.text) if "Policy" in log.text else None,
    }
    for event, listener in listeners.items():
        tab.on(event, listener)
    yield tab
    for event, listener in listeners.items():
        tab.remove_listener(event, listener)
    go(tab, "none")
    see(tab, "There is no such page.")
    assert errors == []


def decube(server: Orchestrator, *arguments: str) -> str:
    environment = {"DECUBE_ADDRESS": server.rest_address, "HOME": str(server.directory)}
    return Cli(environment, reason="it prepares the page").succeed(*arguments).strip()


def signed_in(chromium: Browser, server: Orchestrator, code: str) -> Page:
    page = chromium.new_page()
    page.goto(f"http://{server.rest_address}/#/sign-in?code={code}")
    press(page, "Sign in")
    page.get_by_role("heading", name="Overview").wait_for()
    return page


def go(page: Page, path: str) -> None:
    page.evaluate("(path) => { location.hash = `#/${path}`; }", path)


def press(page: Page, *buttons: str) -> None:
    for name in buttons:
        page.get_by_role("button", name=name, exact=True).click()


def see(page: Page, text: str) -> None:
    page.get_by_text(text).first.wait_for()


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


@contextmanager
def few_clicks_from_the_overview(page: Page) -> Iterator[None]:
    """Fail if the browser gets more than five clicks within the block."""
    go(page, "")
    page.evaluate("() => { window.clicks = 0; onpointerdown = () => { window.clicks += 1; }; }")
    yield
    assert 0 < page.evaluate("window.clicks") <= CLICKS_MAX


def workload(kind: str, name: str, image: str = "app:1", **pod: object) -> dict[str, Any]:
    metadata = {"labels": {"app": name}, "annotations": {"simulation.decube.io/stop-seconds": "0"}}
    containers = [{"name": "app", "image": image}]
    template = {"metadata": metadata, "spec": {"containers": containers, **pod}}
    spec = {"selector": {"matchLabels": {"app": name}}, "template": template}
    return {"apiVersion": "apps/v1", "kind": kind, "metadata": {"name": name}, "spec": spec}


def roll_out(server: Orchestrator, *workloads: dict[str, Any]) -> None:
    text = json.dumps({"apiVersion": "v1", "kind": "List", "items": workloads})
    server.kubectl("apply", "-f", "-", given=text)
    server.kubectl("rollout", "status", "-f", "-", given=text)


def field(server: Orchestrator, name: str, path: str) -> str:
    return server.kubectl("get", name, "--show-managed-fields", "-o", f"jsonpath={{{path}}}")


def test_a_bad_rollout_is_found_and_rolled_back_in_a_few_clicks(
    server: Orchestrator, page: Page
) -> None:
    """The rollback rounded the 64-bit integers of the template."""
    tolerations = [{"operator": "Exists", "effect": "NoExecute", "tolerationSeconds": LARGE}]
    roll_out(server, workload("Deployment", "checkout", tolerations=tolerations))
    server.kubectl("set", "resources", "deployment/checkout", "--requests=memory=900Ti")
    with few_clicks_from_the_overview(page):
        page.locator(".attention").get_by_role("link", name="checkout").click()
        page.get_by_role("tab", name="History").click()
        page.locator(".history ins").get_by_text("900Ti").wait_for()
        press(page, "Roll back…")
        page.get_by_role("dialog").locator("del").get_by_text("900Ti").wait_for()
        assert accessibility_problems(page) == []
        press(page, "Roll back to revision 1")
        see(page, "1 of 1 pod available")
    assert field(server, "deployment/checkout", ".spec.template..resources") == "{}"
    assert field(server, "deployment/checkout", ".spec..tolerationSeconds") == str(LARGE)


def test_a_node_is_drained_in_a_few_clicks(server: Orchestrator, page: Page) -> None:
    server.kubectl("run", "alone", "--image=a", '--overrides={"spec":{"nodeName":"simulated-0"}}')
    with few_clicks_from_the_overview(page):
        page.get_by_role("navigation", name="Views").get_by_role("link", name="Nodes").click()
        page.get_by_role("link", name="simulated-0").click()
        press(page, "Drain…")
        consent = page.get_by_label("without a controller")
        consent.wait_for()
        assert page.get_by_role("button", name="Drain", exact=True).is_disabled()
        consent.check()
        press(page, "Drain")
        page.get_by_text("Drained.", exact=True).wait_for()
    assert "simulated-0" not in field(server, "pods", "..nodeName")
    assert field(server, "node/simulated-0", ".spec.unschedulable") == "true"
    press(page, "Close", "Uncordon")
    see(page, "The node accepts pods again")


def test_a_deployment_is_scaled_paused_restarted_and_deleted(
    server: Orchestrator, page: Page
) -> None:
    server.kubectl("create", "-f", "-", given=json.dumps(workload("Deployment", "web")))
    go(page, "kubernetes/apps/deployments/default/web")
    press(page, "Scale…")
    page.get_by_role("dialog").get_by_label("Replicas").fill("2")
    press(page, "Scale")
    see(page, "2 of 2 replicas ready")
    press(page, "Pause")
    see(page, "wait until you resume")
    press(page, "Resume")
    see(page, "Resumed.")
    press(page, "Restart…", "Restart")
    see(page, "Restarted. 2 of 2 pods available")
    assert "restartedAt" in field(server, "deployment/web", ".spec.template.metadata")
    assert "decube-web" in field(server, "deployment/web", "..manager")
    press(page, "Delete…", "Delete")
    see(page, "It was deleted.")


def test_objects_are_created_after_their_errors_are_corrected(
    server: Orchestrator, page: Page
) -> None:
    page.get_by_role("link", name="Create from YAML").click()
    paste(page, MANIFESTS)
    press(page, "Line 8", "Indent with spaces")
    paste(page, "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: a}\ndatum: {}\n")
    press(page, "Review…", "Line 4")
    see(page, 'unknown field "datum"')
    paste(page, json.dumps(workload("Deployment", "a", terminationGracePeriodSeconds=LARGE)))
    press(page, "Review…")
    page.get_by_role("dialog").get_by_text(str(LARGE)).wait_for()
    press(page, "Cancel")
    paste(page, INVALID_SERVICE)
    press(page, "Review…")
    see(page, "Line 9 spec.ports[1].port: Invalid value: 70000")
    see(page, 'Line 8 spec.ports[1].name: Invalid value: "a, spec.type: Invalid value"')
    assert accessibility_problems(page) == []
    paste(page, "\ufeff" + MANIFESTS.replace("\t", "  ").replace("\n", "\r\n"))
    press(page, "Review…", "Create")
    page.get_by_role("link", name="ConfigMap shop/settings").wait_for()
    assert "colour: red" in server.kubectl("get", "cm", "settings", "-n", "shop", "-o", "yaml")


def test_an_old_browser_sends_no_rounded_integer(page: Page) -> None:
    go(page, "create")
    paste(page, json.dumps(workload("Deployment", "a", terminationGracePeriodSeconds=LARGE)))
    page.evaluate("() => { window.rawJSON = JSON.rawJSON; delete JSON.rawJSON; }")
    press(page, "Review…")
    see(page, "this browser rounds large integers")
    page.evaluate("() => { JSON.rawJSON = window.rawJSON; }")
    paste(page, "")


def test_an_edited_object_is_saved_or_rejected(server: Orchestrator, page: Page) -> None:
    def review_replicas(old: str, new: str) -> None:
        page.get_by_text(f"replicas: {old}", exact=True).first.click()
        page.keyboard.press("End")
        page.keyboard.press("Control+Shift+ArrowLeft")
        page.keyboard.type(new)
        press(page, "Review changes…")

    server.kubectl("create", "deployment", "idle", "--image=idle:1", "--replicas=0")
    server.kubectl("rollout", "status", "deployment/idle")
    go(page, "kubernetes/apps/deployments/default/idle?tab=yaml")
    page.get_by_role("button", name="Discard").wait_for()
    review_replicas("0", "many")
    see(page, "spec.replicas: expected int32, found string")
    review_replicas("many", "1")
    press(page, "Save")
    see(page, "Saved.")
    assert field(server, "deployment/idle", ".spec.replicas") == "1"


def test_an_edit_keeps_other_changes_and_reports_a_conflict(
    server: Orchestrator, page: Page
) -> None:
    """A change of the object once moved the cursor, so that typing went to another line."""
    server.kubectl("create", "configmap", "flags", "--from-literal=a=old", "--from-literal=b=old")
    go(page, "kubernetes/core/configmaps/default/flags?tab=yaml")
    page.get_by_role("button", name="Discard").wait_for()
    page.get_by_role("textbox", name="YAML").get_by_text("a: old").click()
    page.keyboard.press("End")
    page.keyboard.press("Shift+Home")
    server.kubectl("patch", "configmap", "flags", "-p", '{"data": {"b": "new"}}')
    page.keyboard.type("a: mine")
    press(page, "Review changes…")
    page.locator("ins").get_by_text("a: mine").wait_for()
    server.kubectl("patch", "configmap", "flags", "-p", '{"data": {"a": "new"}}')
    press(page, "Save")
    page.get_by_role("alert").get_by_text("data.a", exact=True).wait_for()
    press(page, "Overwrite")
    see(page, "Saved.")
    assert field(server, "configmap/flags", ".data") == '{"a":"mine","b":"new"}'


@pytest.mark.slow
def test_a_dialog_does_not_pass_to_a_new_object_of_the_same_name(
    server: Orchestrator, page: Page
) -> None:
    """A page that missed the deletion kept the dialog, which then changed the new object."""

    def set_hidden(*, is_hidden: bool) -> None:
        page.evaluate(
            """(value) => {
              Object.defineProperty(document, "hidden", { value, configurable: true });
              document.dispatchEvent(new Event("visibilitychange"));
            }""",
            is_hidden,
        )

    create = ("create", "deployment", "twice", "--image=a", "--replicas=0")
    server.kubectl(*create)
    with page.expect_websocket(lambda socket: "metadata.name%3Dtwice" in socket.url) as watch:
        go(page, "kubernetes/apps/deployments/default/twice?tab=yaml")
    press(page, "Restart…")
    page.get_by_role("dialog").wait_for()
    with watch.value.expect_event("close"):
        set_hidden(is_hidden=True)
    server.kubectl("delete", "deployment", "twice")
    server.kubectl(*create)
    set_hidden(is_hidden=False)
    page.get_by_role("dialog").wait_for(state="detached")


def test_a_user_sees_only_the_actions_that_a_role_allows(
    server: Orchestrator, chromium: Browser
) -> None:
    server.kubectl("create", "deployment", "api", "--image=api:1", "--replicas=0")
    server.kubectl("create", "role", "scale", "--verb=get,patch", "--resource=deployments/scale")
    server.kubectl("create", "rolebinding", "scale", "--role=scale", "--user=eve")
    server.kubectl("create", "rolebinding", "view", "--clusterrole=view", "--user=eve")
    created = json.loads(decube(server, "access", "tokens", "create", "eve", "-o", "json"))
    with signed_in(chromium, server, created["token"]) as page:
        go(page, "kubernetes/apps/deployments/default/api?tab=yaml")
        see(page, "You may read this object, but not update it.")
        press(page, "Scale…", "Scale to zero")
        see(page, "Scaled.")
        buttons = page.get_by_role("group", name="Actions").get_by_role("button")
        assert buttons.all_inner_texts() == ["Scale…"]


def test_a_viewer_has_no_buttons_that_change_schedules_and_snapshots(
    server: Orchestrator, chromium: Browser, page: Page
) -> None:
    """Pause, Create and Restore were offered, and then denied. A role can allow them by name."""
    job = server.directory / "job.json"
    job.write_text(json.dumps({"name": "report", "command": ["true"]}))
    decube(server, "jobs", "create", "-f", str(job))
    for name in ("daily", "mine"):
        decube(server, "jobs", "schedule", "create", name, "report", "--cron", "0 3 * * *")
    decube(server, "snapshots", "create", "first")
    own = json.loads(decube(server, "snapshots", "create", "own", "-o", "json"))["id"]
    snapshots = {
        "apiGroups": ["decube"],
        "resources": ["snapshots/verify", "snapshots/restore"],
        "verbs": ["get", "create"],
        "resourceNames": [own],
    }
    rule = {"apiGroups": ["decube"], "resources": ["schedules"], "verbs": ["update"]}
    role = {"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRole"}
    named = {
        "metadata": {"name": "pause"},
        "rules": [{**rule, "resourceNames": ["mine"]}, snapshots],
    }
    server.kubectl("create", "-f", "-", given=json.dumps(role | named))
    for name in ("view", "pause"):
        decube(server, "access", "grant", name, "--user", "vic")
    with signed_in(chromium, server, decube(server, "access", "tokens", "create", "vic")) as viewer:
        go(viewer, "schedules")
        press(viewer, "Pause")
        see(viewer, "Resume")
        assert viewer.get_by_role("button", name="Pause").count() == 0
        go(viewer, "snapshots")
        viewer.get_by_role("cell", name="first").wait_for()
        for name in ("Verify", "Restore…"):
            viewer.get_by_role("row", name="own").get_by_role("button", name=name).wait_for()
        for name, count in (("Create", 0), ("Restore…", 1)):
            assert viewer.get_by_role("button", name=name, exact=True).count() == count
    go(page, "snapshots")
    for name in ("Create", "Verify", "Restore…"):
        page.get_by_role("button", name=name, exact=True).first.wait_for()


def test_the_command_in_a_hint_is_shown_as_code(server: Orchestrator, chromium: Browser) -> None:
    """It had the backticks of the terminal, which a shell executes if they are copied."""
    with signed_in(chromium, server, decube(server, "access", "tokens", "create", "joe")) as page:
        go(page, "runs")
        see(page, "may not list runs")
        assert page.get_by_role("alert").inner_text().startswith("joe may not list runs")
        commands = page.get_by_role("alert").locator("code").all_inner_texts()
        assert commands == ["decube access grant view --user joe"]


def test_an_event_links_to_an_object_of_any_kind(server: Orchestrator, page: Page) -> None:
    """Only seven kinds had a link; Jobs and claims had none."""
    server.kubectl("create", "job", "once", "--image=app:1")
    go(page, "kubernetes/core/events?namespace=default&q=job/once")
    page.get_by_role("link", name="job/once").first.click()
    page.get_by_role("heading", name="once", exact=True).wait_for()
    server.kubectl("delete", "job", "once")


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["StatefulSet", "DaemonSet"])
def test_controller_revisions_are_rolled_back(server: Orchestrator, page: Page, kind: str) -> None:
    name = kind.lower()
    roll_out(server, workload(kind, name))
    roll_out(server, workload(kind, name, "app:2", hostname="added"))
    go(page, f"kubernetes/apps/{name}s/default/{name}")
    press(page, "Roll back…")
    changes = page.get_by_role("dialog").locator("ins, del")
    changes.first.wait_for()
    assert changes.count() == 3
    press(page, "Roll back to revision 1")
    page.locator(".progress .good").wait_for()
    template = field(server, f"{name}/{name}", ".spec.template")
    assert "app:1" in template
    assert "added" not in template


@pytest.mark.slow
def test_a_cron_job_is_triggered_and_suspended(server: Orchestrator, page: Page) -> None:
    server.kubectl("create", "cronjob", "report", "--image=a", "--schedule=0 0 29 2 *")
    go(page, "kubernetes/batch/cronjobs/default/report")
    press(page, "Trigger…", "Create the Job")
    see(page, "The Job is complete")
    assert field(server, "jobs", "..ownerReferences[0].name") == "report"
    press(page, "Suspend")
    see(page, "Suspended.")
    assert field(server, "cronjob/report", ".spec.suspend") == "true"
    press(page, "Resume")
    see(page, "The schedule starts Jobs again")


@pytest.mark.slow
def test_a_custom_resource_is_created_with_its_definition_and_scaled(
    server: Orchestrator, page: Page
) -> None:
    go(page, "create")
    paste(page, WIDGETS)
    press(page, "Review…", "Create")
    page.get_by_role("link", name="Widget default/gear").click()
    press(page, "Scale…")
    see(page, "now 1")
    page.get_by_role("dialog").get_by_label("Replicas").fill("4")
    press(page, "Scale")
    see(page, "0 of 4 replicas created")
    server.kubectl("patch", "widget/gear", "--type=merge", '--patch={"status": {"size": 4}}')
    see(page, "4 of 4 replicas created")


@pytest.mark.slow
def test_scaling_warns_of_an_autoscaler(server: Orchestrator, page: Page) -> None:
    server.kubectl("create", "deployment", "elastic", "--image=a", "--replicas=0")
    server.kubectl("autoscale", "deployment/elastic", "--min=2", "--max=7")
    go(page, "kubernetes/apps/deployments/default/elastic")
    press(page, "Scale…")
    see(page, "The autoscaler elastic keeps the replicas between 2 and 7")


@pytest.mark.slow
def test_a_namespace_is_deleted_only_by_its_name(server: Orchestrator, page: Page) -> None:
    server.kubectl("create", "namespace", "old")
    go(page, "kubernetes/core/namespaces/-/old")
    press(page, "Delete…")
    assert page.get_by_role("button", name="Delete", exact=True).is_disabled()
    page.keyboard.type("old")
    press(page, "Delete")
    see(page, "It was deleted.")


@pytest.mark.slow
def test_a_drain_waits_for_a_disruption_budget_and_can_be_stopped(
    server: Orchestrator, page: Page
) -> None:
    place = {"nodeSelector": {"kubernetes.io/hostname": "simulated-1"}}
    cache = workload("Deployment", "cache", volumes=[{"name": "data", "emptyDir": {}}], **place)
    roll_out(server, cache, workload("DaemonSet", "logs"))
    server.kubectl("create", "pdb", "cache", "--selector=app=cache", "--min-available=1")
    go(page, "kubernetes/core/nodes/-/simulated-1")
    held: list[Route] = []
    # Playwright cannot wrap a built-in method.
    page.route("**/nodes/simulated-1?*", lambda route: held.append(route), times=1)  # noqa: PLW0108
    press(page, "Cordon", "Drain…")
    see(page, "Pods of DaemonSets and static pods stay")
    held.pop().continue_()
    page.get_by_label("Delete the emptyDir data of 1 pod").check()
    press(page, "Drain")
    see(page, "The disruption budget cache needs 1 healthy pods")
    assert accessibility_problems(page) == []
    press(page, "Stop")
    see(page, "has cancelled it")
    press(page, "Close", "Drain…")
    page.get_by_label("Delete the emptyDir data of 1 pod").check()
    press(page, "Drain")
    page.get_by_text("Blocked", exact=True).wait_for()
    page.reload()  # The leader runs the drain, so it outlasts the page.
    server.kubectl("delete", "pdb", "cache")
    on_node = ("get", "pods", "--field-selector=spec.nodeName=simulated-1", "-o", "name")
    wait_until(lambda: "cache-" not in server.kubectl(*on_node), "the eviction")
    assert "logs-" in server.kubectl(*on_node)
    press(page, "Uncordon")
    see(page, "Uncordoned.")


@pytest.mark.slow
def test_an_object_of_a_megabyte_is_edited(server: Orchestrator, page: Page) -> None:
    data = {f"key-{index:05}": "x" * 40 for index in range(20_000)}
    large = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "large"}, "data": data}
    server.kubectl("create", "-f", "-", given=json.dumps(large))
    go(page, "kubernetes/core/configmaps/default/large?tab=yaml")
    page.get_by_role("button", name="Discard").wait_for()
    page.get_by_role("textbox", name="YAML").press("Control+End")
    page.keyboard.type("  last: added")
    press(page, "Review changes…")
    page.locator("ins").get_by_text("last: added").wait_for()
    press(page, "Save")
    see(page, "Saved.")
    assert field(server, "configmap/large", ".data.last") == "added"


@pytest.mark.slow
def test_a_starting_pod_says_what_it_waits_for(server: Orchestrator, page: Page) -> None:
    server.kubectl("run", "late", "--image=a", "--annotations=simulation.decube.io/outcome=hang")
    go(page, "kubernetes/core/pods/default/late")
    note = page.locator(".diagnosis.pending")
    note.get_by_text("Pod late").wait_for()
    assert "not a problem yet" in note.inner_text()
    assert accessibility_problems(page) == []
    server.kubectl("delete", "pod", "late", "--force")


@contextmanager
def delayed(page: Page, url: str, *buttons: str) -> Iterator[None]:
    """Press buttons, and hold their request back until the end of the block."""
    held: list[Route] = []

    def hold(route: Route) -> None:
        if route.request.method == "GET":
            route.continue_()
        else:
            held.append(route)
            page.evaluate("window.isHeld = true")

    page.evaluate("window.isHeld = false")
    page.route(url, hold)
    press(page, *buttons)
    page.wait_for_function("() => window.isHeld")
    yield
    with page.expect_event("requestfinished", lambda request: request.method != "GET"):
        held[0].continue_()
    page.unroute(url)


def test_an_error_outlasts_its_dialog(server: Orchestrator, page: Page) -> None:
    """It was never shown."""
    server.kubectl("create", "configmap", "gone")
    go(page, "kubernetes/core/configmaps/default/gone")
    with delayed(page, "**/configmaps/*", "Delete…", "Delete"):
        press(page, "Cancel")
        server.kubectl("delete", "configmap", "gone")
    page.get_by_role("alert").get_by_text("not found").wait_for()
    assert accessibility_problems(page) == []
    press(page, "Dismiss")
    page.get_by_role("alert").wait_for(state="detached")


def test_a_run_that_starts_late_does_not_change_the_view(server: Orchestrator, page: Page) -> None:
    """The page opened it, wherever the user had gone."""
    name = f"ask-{secrets.token_hex(4)}"
    job = {"name": name, "steps": [{"name": "ask", "approval": {"groups": ["ops"]}}]}
    (file := server.directory / "job.json").write_text(json.dumps(job))
    decube(server, "jobs", "create", "-f", str(file))
    go(page, f"jobs/{name}")
    with delayed(page, "**/api/v1/runs", "Run"):
        go(page, "runs")
        page.get_by_role("heading", name="Runs", level=1).wait_for()
    page.get_by_role("link", name=name).first.wait_for()
    assert page.url.endswith("#/runs")


def test_a_list_recovers_from_a_404(page: Page) -> None:
    """Proxies respond so while their server restarts, and the page never asked again."""
    page.route("**/api/v1/executors?*", lambda route: route.fulfill(status=404), times=1)
    go(page, "executors")
    see(page, "No executor is connected.")
