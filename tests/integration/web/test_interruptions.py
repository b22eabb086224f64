"""The web page when something comes in between: the network, a compaction, another user."""

from __future__ import annotations

import itertools
import json
from contextlib import contextmanager
from typing import TYPE_CHECKING

import httpx
import pytest
from playwright.sync_api import expect
from tests.support.browser import browser
from tests.support.cli import Cli
from tests.support.orchestrator.crds import wait_until_established
from tests.support.orchestrator.server import Orchestrator

if TYPE_CHECKING:
    from collections.abc import Iterator

    from playwright.sync_api import Browser, Error, Page, Route

NUMBERS = itertools.count(100)
CONFIG_MAPS = "#/kubernetes/core/configmaps"
POLICIES = "#/kubernetes/example.com/policies/-"
NOTE_SOCKETS = """
window.sockets = [];
window.WebSocket = class extends WebSocket {
  constructor(address, protocols) {
    super(window.isRefused ? address.replace(/(api|kubernetes)\\/.*/, "none") : address, protocols);
    sockets.push(this);
  }
};"""
IS_WATCHING = "part => sockets.some((one) => one.url.includes(part) && one.readyState === 1)"
ASKS_BEFORE_CLOSING = "!dispatchEvent(new Event('beforeunload', { cancelable: true }))"
CUT = "sockets.splice(0).forEach((one) => one.close())"


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Orchestrator]:
    """Return a server with access control, whose tokens outlive a restart."""
    with Orchestrator(tmp_path_factory.mktemp("server")) as opened:
        opened.ensure_started()
        run(opened, "access", "init", "--user", "root", "--yes")
        run(opened, "access", "grant", "cluster-admin", "--user", "ada")
        opened.kubectl("create", "configmap", "first")
        yield opened


@pytest.fixture(scope="module")
def token(server: Orchestrator) -> str:
    return token_of(server, "ada")


@pytest.fixture(scope="module")
def chromium() -> Iterator[Browser]:
    with browser() as running:
        yield running


def new_tab(chromium: Browser) -> Page:
    page = chromium.new_page()
    page.add_init_script(NOTE_SOCKETS)
    return page


@contextmanager
def without_script_errors(page: Page) -> Iterator[None]:
    """Fail if a script fails within the block. Requests may."""
    errors: list[str] = []

    def keep(error: Error) -> None:
        errors.append(str(error))

    page.on("pageerror", keep)
    yield
    page.remove_listener("pageerror", keep)
    assert errors == []


@pytest.fixture(scope="module")
def shared_tab(chromium: Browser) -> Page:
    return new_tab(chromium)


@pytest.fixture
def tab(server: Orchestrator, shared_tab: Page) -> Iterator[Page]:
    """Return a tab without the page and without a session."""
    with without_script_errors(shared_tab):
        yield shared_tab
        shared_tab.unroute_all()
        shared_tab.context.set_offline(offline=False)
        # A document of the same origin ends the scripts, and keeps the process of the tab.
        shared_tab.goto(f"http://{server.rest_address}/health")
        shared_tab.evaluate("sessionStorage.clear(); localStorage.clear()")


@pytest.fixture
def own_tab(chromium: Browser) -> Iterator[Page]:
    """Return an empty tab, for changes that cannot be undone."""
    page = new_tab(chromium)
    with without_script_errors(page):
        yield page
        page.context.close()


@pytest.fixture
def page(server: Orchestrator, tab: Page, token: str) -> Page:
    tab.goto(f"http://{server.rest_address}/#/sign-in")
    sign_in(tab, token)
    return tab


@pytest.fixture
def name() -> str:
    """Return a name that no object has, also when a test runs again."""
    return f"made-{next(NUMBERS)}"


def run(server: Orchestrator, *command: str) -> str:
    addresses = {"DECUBE_ADDRESS": server.rest_address, "DECUBE_ETCD_ADDRESS": server.etcd_address}
    cli = Cli({**addresses, "HOME": str(server.directory)}, reason="it prepares the page")
    return cli.succeed(*command)


def token_of(server: Orchestrator, user: str) -> str:
    return run(server, "access", "tokens", "create", user, "--group", "ops").strip()


def sign_in(page: Page, token: str) -> None:
    page.get_by_label("Its code, or your token").fill(token)
    page.get_by_role("button", name="Sign in").click()
    page.get_by_role("heading", name="Sign in", exact=True).wait_for(state="detached")


def go(page: Page, view: str) -> None:
    page.evaluate("view => void (location.hash = view)", view)


def methods_of_requests(page: Page, part: str) -> list[str]:
    """Collect those with a part in their URL: the previous view can still post access reviews."""
    methods: list[str] = []
    page.on("request", lambda request: part in request.url and methods.append(request.method))
    return methods


def compact(server: Orchestrator) -> None:
    """Write, so that no object has the latest revision, and forget all earlier ones."""
    for _ in range(2):
        written = json.loads(run(server, "kv", "put", "other", "x", "-o", "json"))
    run(server, "kv", "compact", str(written["revision"]))


def test_an_address_that_changes_during_the_start_is_shown(
    server: Orchestrator, own_tab: Page
) -> None:
    """The page followed the address only after its first frame, so `#/sign-in` had no form."""
    tab = own_tab
    tab.add_init_script("""new MutationObserver((_, observer) => {
      if (!document.querySelector("main .heading")) return;
      observer.disconnect();
      history.replaceState(null, "", "#/sign-in");
      dispatchEvent(new HashChangeEvent("hashchange"));
    }).observe(document, { subtree: true, childList: true })""")
    tab.goto(f"http://{server.rest_address}/")
    tab.get_by_label("Its code, or your token").wait_for()


def test_odd_addresses_are_not_the_end_of_the_page(page: Page) -> None:
    """They threw an error, and nothing was drawn."""
    go(page, "#/keys/100%")
    page.get_by_role("heading", name="100%").wait_for()
    go(page, "#/constructor")
    page.get_by_text("There is no such page.").wait_for()


def test_a_view_that_did_not_load_has_a_way_out(page: Page) -> None:
    page.route("**/views/leases.js", lambda route: route.abort(), times=1)
    go(page, "#/leases")
    page.get_by_role("button", name="Load the page again").click()
    page.get_by_role("heading", name="Leases").wait_for()


def test_the_sign_in_returns_to_the_current_view(
    server: Orchestrator, tab: Page, token: str
) -> None:
    """The link of the navigation led back to the view with which the page had opened."""
    tab.goto(f"http://{server.rest_address}/")
    tab.get_by_text("Sign in to see this").wait_for()
    go(tab, "#/keys")
    tab.get_by_role("heading", name="Keys").wait_for()
    tab.get_by_text("Sign in to see this").wait_for()
    tab.get_by_role("navigation", name="Views").get_by_role("link", name="Sign in").click()
    sign_in(tab, token)
    assert tab.url.endswith("#/keys")


def test_a_response_does_not_undo_a_click(server: Orchestrator, tab: Page, token: str) -> None:
    """If it arrived between a click on a link and its `hashchange`, it opened another view."""
    tab.goto(f"http://{server.rest_address}/#/sign-in")
    tab.get_by_label("Its code, or your token").fill(token)
    tab.evaluate("history.replaceState(null, '', '#/keys')")
    tab.get_by_role("button", name="Sign in").click()
    expect(tab.get_by_role("button", name="Sign in", disabled=True)).to_have_count(0)
    assert tab.url.endswith("#/keys")


def test_the_next_user_sees_nothing_of_the_last_and_can_choose_a_namespace(
    server: Orchestrator, page: Page, name: str
) -> None:
    """Rows stayed after a rejection, and without rows there was no field for the namespace."""
    server.kubectl("create", "namespace", name)
    server.kubectl("create", "configmap", "prices", "-n", name)
    server.kubectl("create", "rolebinding", "eve", "--clusterrole=view", "--user=eve", "-n", name)
    go(page, CONFIG_MAPS)
    page.get_by_role("link", name="first").wait_for()
    page.get_by_role("button", name="Sign out").click()
    page.get_by_role("main").get_by_role("link", name="Sign in").click()
    sign_in(page, token_of(server, "eve"))
    page.get_by_role("link", name="prices").wait_for()
    assert page.get_by_role("link", name="first").count() == 0
    go(page, f"{CONFIG_MAPS}?namespace=default")
    page.get_by_role("alert").wait_for()
    page.get_by_role("combobox", name="Namespace").select_option(name)
    page.get_by_role("link", name="prices").wait_for()


def test_a_selector_survives_changes_and_mistakes(
    server: Orchestrator, page: Page, name: str
) -> None:
    """Each change of the list emptied the field, and a malformed selector removed it."""
    go(page, CONFIG_MAPS)
    field = page.get_by_label("Label selector")
    field.press_sequentially("a in (")
    server.kubectl("create", "configmap", name)
    page.get_by_role("link", name=name).wait_for()
    assert field.input_value() == "a in ("
    field.press("Enter")
    page.get_by_role("alert").wait_for()
    field.fill("")
    field.press("Enter")
    page.get_by_role("link", name="first").wait_for()


def test_a_restart_of_the_server_needs_no_reload(
    server: Orchestrator, page: Page, name: str
) -> None:
    go(page, CONFIG_MAPS)
    page.get_by_role("link", name="first").wait_for()
    server.kill()
    page.get_by_role("alert").wait_for()
    server.ensure_started()
    page.get_by_role("alert").wait_for(state="detached")
    server.kubectl("create", "configmap", name)
    page.get_by_role("link", name=name).wait_for()


def test_an_object_that_is_older_than_a_compaction_is_watched(
    server: Orchestrator, page: Page, name: str
) -> None:
    """Its watch began at its own revision and failed, so the page read it every ten seconds."""
    server.kubectl("create", "configmap", name)
    compact(server)
    server.stop()
    server.ensure_started()
    reads: list[str] = []
    page.on("request", lambda request: reads.append(request.url))
    go(page, f"{CONFIG_MAPS}/default/{name}")
    page.get_by_text("Created").wait_for()
    path = f"/kubernetes/api/v1/namespaces/default/configmaps/{name}"
    before = sum(url.endswith(path) for url in reads)
    assert before > 0
    server.kubectl("label", "configmap", name, "seen=yes")
    page.get_by_text("seen=yes").wait_for()
    assert sum(url.endswith(path) for url in reads) == before


def test_what_happens_without_a_network_appears_later(
    server: Orchestrator, page: Page, name: str
) -> None:
    """A deleted object stayed, and the keys were never read again."""
    server.kubectl("create", "configmap", name)
    go(page, f"{CONFIG_MAPS}/default/{name}")
    page.get_by_text("Created").wait_for()
    page.context.set_offline(offline=True)
    page.evaluate(CUT)
    page.get_by_role("alert").first.wait_for()
    server.kubectl("delete", "configmap", name)
    run(server, "kv", "put", f"key-{name}", "x")
    page.context.set_offline(offline=False)
    page.get_by_text("It was deleted.").wait_for()

    page.route("**/api/v1/keys?*", lambda route: route.abort(), times=1)
    go(page, "#/keys?prefix=key-")
    page.get_by_role("link", name=f"key-{name}").wait_for()


def test_one_failed_websocket_does_not_end_their_use(page: Page) -> None:
    """All later streams took one of the browser's six connections, and other requests waited."""
    page.wait_for_function(IS_WATCHING, arg="live")
    with page.expect_response("**/api/v1/live"):
        page.evaluate(f"window.isRefused = true; {CUT}")
    page.get_by_text("Healthy").wait_for()
    page.evaluate("window.isRefused = false")
    go(page, CONFIG_MAPS)
    page.wait_for_function(IS_WATCHING, arg="configmaps")


def test_a_silent_connection_is_opened_again(
    server: Orchestrator, own_tab: Page, token: str, name: str
) -> None:
    """After a change of the network, the page called the server healthy and showed old data."""
    tab = own_tab
    tab.clock.install()
    tab.goto(f"http://{server.rest_address}/#/sign-in")
    sign_in(tab, token)
    go(tab, CONFIG_MAPS)
    tab.get_by_role("link", name="first").wait_for()
    tab.evaluate("sockets.forEach((one) => (one.onmessage = null))")
    server.kubectl("create", "configmap", name)
    tab.clock.fast_forward(60_000)
    tab.get_by_role("link", name=name).wait_for()


def test_a_limited_user_sees_changes_and_new_grants(
    server: Orchestrator, own_tab: Page, name: str
) -> None:
    """Lists froze without the permission for the server's state, and a denial needed a reload."""
    tab = own_tab
    rule = {"apiGroups": ["decube"], "resources": ["leases"], "verbs": ["list"]}
    kind = {"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRole"}
    role = {**kind, "metadata": {"name": name}, "rules": [rule]}
    server.kubectl("create", "-f", "-", given=json.dumps(role))
    run(server, "access", "grant", name, "--user", name)
    tab.clock.install()
    tab.goto(f"http://{server.rest_address}/#/sign-in?back=%23/leases")
    with tab.expect_response(lambda response: "/leases?" in response.url and response.ok):
        sign_in(tab, token_of(server, name))
    run(server, "leases", "create", f"holder-{name}", "--name", name, "--ttl", "1h")
    tab.clock.fast_forward(5_000)
    tab.get_by_text(f"holder-{name}").wait_for()

    go(tab, "#/")
    tab.get_by_text("Your roles do not include").wait_for()
    run(server, "access", "grant", "view", "--user", name)
    tab.clock.fast_forward(30_000)
    tab.get_by_role("heading", name="Activity").wait_for()


@pytest.mark.parametrize("is_same_user", [True, False])
def test_an_edit_of_an_ended_session_returns_only_to_its_user(
    server: Orchestrator, tab: Page, name: str, *, is_same_user: bool
) -> None:
    """It was lost, and in another view the page closed without a question."""
    for user in (name, f"{name}-other"):
        run(server, "access", "grant", "edit", "--user", user, "-n", "default")
    tab.goto(f"http://{server.rest_address}/#/sign-in?back=%23/create")
    sign_in(tab, token_of(server, name))
    tab.get_by_text("Signed in as").wait_for()  # Until then, an edit has no owner.
    tab.locator(".cm-content").fill("half-written")
    run(server, "access", "tokens", "revoke", "--user", name)
    tab.get_by_role("main").get_by_role("link", name="Sign in").click()
    assert tab.evaluate(ASKS_BEFORE_CLOSING)
    sign_in(tab, token_of(server, name if is_same_user else f"{name}-other"))
    tab.get_by_text("Signed in as").wait_for()
    expect(tab.locator(".cm-content")).to_have_text("half-written" if is_same_user else "")
    assert tab.evaluate(ASKS_BEFORE_CLOSING) == is_same_user
    tab.get_by_role("button", name="Sign out").click()
    tab.get_by_text("Sign in to see this").wait_for()
    assert not tab.evaluate(ASKS_BEFORE_CLOSING)


def test_a_review_shows_only_the_edit(server: Orchestrator, page: Page, name: str) -> None:
    """A dry run orders the metadata differently, which looked like a change."""
    server.kubectl("create", "configmap", name, "--from-literal=a=old")
    go(page, f"{CONFIG_MAPS}/default/{name}?tab=yaml")
    page.get_by_role("button", name="Review changes").wait_for()
    page.get_by_text("a: old").click()
    page.keyboard.type("er")
    page.get_by_role("button", name="Review changes").click()
    lines = page.get_by_role("dialog").inner_text().splitlines()
    assert [line.split() for line in lines if line.startswith("+")] == [["+", "a:", "older"]]


def publish_approval(server: Orchestrator, name: str) -> None:
    approval = {"groups": ["ops"]}
    job = {
        "name": name,
        "env_vars": {"args": [{"name": "day", "choices": ["May  1"], "default": "May  1"}]},
        "steps": [{"name": "ask", "approval": approval}],
    }
    file = server.directory / "job.json"
    file.write_text(json.dumps(job))
    run(server, "jobs", "create", "-f", str(file))


def test_a_choice_keeps_its_spaces(server: Orchestrator, page: Page, name: str) -> None:
    """The browser collapsed them, and the server rejected the value."""
    publish_approval(server, name)
    go(page, f"#/jobs/{name}")
    assert page.get_by_label("day").input_value() == "May  1"


def test_a_rejection_that_comes_too_late_says_so(
    server: Orchestrator, page: Page, token: str, name: str
) -> None:
    """The error disappeared with the buttons, as if the step had been rejected."""
    publish_approval(server, name)
    run_id = run(server, "jobs", "run", name).strip()
    go(page, f"#/runs/{run_id}")
    held: list[Route] = []
    page.route("**/reject", lambda route: held.append(route))  # noqa: PLW0108 - no builtin
    page.get_by_role("button", name="Reject").click()
    url = f"http://{server.rest_address}/api/v1/runs/{run_id}/steps/ask/approve"
    httpx.post(url, json={}, headers={"Authorization": f"Bearer {token}"}).raise_for_status()
    page.get_by_role("button", name="Run again").wait_for()
    held[0].continue_()
    page.get_by_role("alert").wait_for()


def test_a_double_click_starts_one_run(server: Orchestrator, page: Page, name: str) -> None:
    """It started two."""
    publish_approval(server, name)
    run_id = run(server, "jobs", "run", name).strip()
    run(server, "jobs", "cancel", run_id)
    go(page, f"#/runs/{run_id}")
    methods = methods_of_requests(page, "/api/v1/runs")
    page.get_by_role("button", name="Run again").click()
    page.get_by_role("dialog").get_by_role("button", name="Start").dblclick()
    page.get_by_role("region", name="Approval of ask").wait_for()
    assert methods.count("POST") == 1


def test_a_revoked_token_ends_the_session_also_above_the_rate_limit(
    server: Orchestrator, tab: Page, name: str
) -> None:
    """The page's retries kept the responses at 429, so it stayed signed in with old data."""
    run(server, "access", "grant", "view", "--user", name)
    tab.goto(f"http://{server.rest_address}/#/sign-in")
    sign_in(tab, token_of(server, name))
    tab.get_by_role("heading", name="Activity").wait_for()
    with httpx.Client(headers={"Authorization": "Bearer wrong"}) as client:
        for _ in range(12):
            client.get(f"http://{server.rest_address}/api/v1/leases")
    run(server, "access", "tokens", "revoke", "--user", name)
    tab.get_by_role("button", name="Sign out").wait_for(state="detached")
    tab.get_by_text("The token is rejected").wait_for()


def create(server: Orchestrator, *objects: dict[str, object]) -> None:
    server.kubectl("create", "-f", "-", given="".join(map(json.dumps, objects)))


@pytest.fixture(scope="module")
def policy(server: Orchestrator) -> dict[str, object]:
    """Return the type of a custom resource that accepts any fields."""
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    spec = {
        "group": "example.com",
        "scope": "Cluster",
        "names": {"kind": "Policy", "plural": "policies"},
        "versions": [{"name": "v1", "served": True, "storage": True, "schema": schema}],
    }
    name = "policies.example.com"
    kind = {"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition"}
    create(server, {**kind, "metadata": {"name": name}, "spec": spec})
    wait_until_established(server.kubectl, name)
    return {"apiVersion": "example.com/v1", "kind": "Policy"}


def test_an_edit_keeps_large_integers(
    server: Orchestrator, policy: dict[str, object], page: Page, name: str
) -> None:
    """They were shown rounded, and saved so if another item of their list was edited."""
    large = 2**53 + 1
    create(server, {**policy, "metadata": {"name": name}, "spec": {"rules": [large, "old"]}})
    go(page, f"{POLICIES}/{name}?tab=yaml")
    page.get_by_role("button", name="Review changes").wait_for()
    page.get_by_text("- old").click()
    page.keyboard.type("er")
    page.get_by_role("button", name="Review changes").click()
    page.get_by_role("dialog").get_by_role("button").last.click()
    page.get_by_text("Saved.").wait_for()
    rules = server.kubectl("get", "policy", name, "-o", "jsonpath={.spec.rules}")
    assert json.loads(rules) == [large, "older"]
    page.get_by_role("textbox", name="YAML").get_by_text(str(large)).wait_for()
    page.get_by_role("tab", name="History").click()
    page.locator(".history .change").get_by_text(str(large)).first.wait_for()


@pytest.mark.parametrize(
    "fields",
    [
        {"spec": None, "status": None},
        {"spec": {"replicas": 2**53 + 1}, "status": {"phase": 2**53 + 1, "conditions": "none"}},
        {"status": {"conditions": [None], "containerStatuses": {"app": "ready"}}},
        {"spec": {"nodeName": 2**60}, "status": {"conditions": [{"type": "A", "status": 2**60}]}},
    ],
    ids=["null", "scalars", "collections", "large"],
)
def test_a_custom_resource_may_use_known_fields_in_its_own_way(
    server: Orchestrator,
    policy: dict[str, object],
    page: Page,
    name: str,
    fields: dict[str, object],
) -> None:
    """The summary threw an error, and the page stayed empty."""
    create(server, {**policy, "metadata": {"name": name}, **fields})
    go(page, f"{POLICIES}/{name}")
    page.get_by_role("heading", name="Events").wait_for()


def test_a_pod_links_to_an_owner_of_any_kind(
    server: Orchestrator, policy: dict[str, object], page: Page, name: str
) -> None:
    """The link had the kind with an "s" as its resource, and always a namespace."""
    create(server, {**policy, "metadata": {"name": name}})
    uid = server.kubectl("get", "policy", name, "-o", "jsonpath={.metadata.uid}")
    owned = {"metadata": {"ownerReferences": [{**policy, "name": name, "uid": uid}]}}
    server.kubectl("run", f"of-{name}", "--image=a", f"--overrides={json.dumps(owned)}")
    go(page, f"#/kubernetes/core/pods/default/of-{name}")
    page.locator(f'a[href="{POLICIES}/{name}"]').wait_for()


@pytest.mark.parametrize("dots", [".", ".."])
def test_dots_name_no_object(page: Page, dots: str) -> None:
    """The browser resolved them in the path of the request, and read a collection or a parent."""
    paths: list[str] = []
    page.on("request", lambda request: paths.append(request.url))
    go(page, f"{CONFIG_MAPS}/default/{dots}")
    page.get_by_text("There is no such object.").wait_for()
    assert [path for path in paths if "/namespaces/" in path] == []


def test_a_double_click_does_not_undo_its_action(
    server: Orchestrator, page: Page, name: str
) -> None:
    """The second click hit "Uncordon" if the server had been fast enough."""
    create(server, {"apiVersion": "v1", "kind": "Node", "metadata": {"name": name}})
    go(page, f"#/kubernetes/core/nodes/-/{name}")
    methods = methods_of_requests(page, "/nodes/")
    page.get_by_role("button", name="Cordon", exact=True).click()
    page.get_by_role("button", name="Uncordon").hover()
    page.mouse.down(click_count=2)
    page.mouse.up(click_count=2)
    page.get_by_role("tab", name="History").click()
    page.get_by_role("button", name="Revert to before this").first.wait_for()
    assert methods.count("PATCH") == 1


def test_a_schedule_runs_once_and_shows_its_run(
    server: Orchestrator, page: Page, name: str
) -> None:
    """A double click asked for two runs, and nothing showed that any had started."""
    publish_approval(server, name)
    run(server, "jobs", "schedule", "create", name, name, "--cron", "0 3 * * *")
    go(page, f"#/schedules?q={name}")
    methods = methods_of_requests(page, "/api/v1/schedules")
    page.get_by_role("button", name="Run now").dblclick()
    page.get_by_role("status").get_by_role("link").click()
    page.get_by_role("region", name="Approval of ask").wait_for()
    assert methods.count("POST") == 1


def test_the_calendar_starts_today(server: Orchestrator, chromium: Browser, token: str) -> None:
    """In a time zone with a fraction of an hour, it started with yesterday after midnight."""
    schedule = {"name": "a", "job": "a", "at": "once", "next": []}
    with chromium.new_context(timezone_id="Asia/Kathmandu", locale="en-US") as context:
        page = context.new_page()
        page.clock.set_fixed_time("2027-01-05T00:01:00+05:45")
        page.route("**/schedules?*", lambda route: route.fulfill(json={"schedules": [schedule]}))
        page.goto(f"http://{server.rest_address}/#/sign-in?back=%23/schedules")
        sign_in(page, token)
        assert page.locator(".calendar li").first.inner_text() == "Tue, Jan 5"


def test_typing_in_the_filter_does_not_compute_the_calendar(
    server: Orchestrator, page: Page, name: str
) -> None:
    """With 500 schedules, each key took seconds."""
    publish_approval(server, name)
    run(server, "jobs", "schedule", "create", name, name, "--cron", "0 3 * * *")
    go(page, "#/schedules")
    expect(page.locator(".calendar li").nth(3).get_by_role("link", name=name)).to_have_count(1)
    dates_formatted = page.evaluate(
        """async () => {
          // Render a pending refresh, or the key would. No other can arrive within this task.
          dispatchEvent(new HashChangeEvent("hashchange"));
          await null;
          let calls = 0;
          Date.prototype.toLocaleDateString = () => String(++calls);
          search.value = "none";
          search.dispatchEvent(new Event("input"));
          await null;
          return calls;
        }"""
    )
    page.get_by_text("No row matches the filter.").wait_for()
    assert dates_formatted == 0
