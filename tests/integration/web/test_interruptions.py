"""The web page when something comes in between: the network, a compaction, another user."""

from __future__ import annotations

import itertools
import json
from contextlib import contextmanager
from typing import TYPE_CHECKING

import pytest
from tests.support.browser import browser
from tests.support.cli import Cli
from tests.support.orchestrator.server import Orchestrator

if TYPE_CHECKING:
    from collections.abc import Iterator

    from playwright.sync_api import Browser, Error, Page

NUMBERS = itertools.count(100)
CONFIG_MAPS = "#/kubernetes/core/configmaps"
NOTE_SOCKETS = """
window.sockets = [];
window.WebSocket = class extends WebSocket {
  constructor(address, protocols) {
    super(window.isRefused ? address.replace(/(api|kubernetes)\\/.*/, "none") : address, protocols);
    sockets.push(this);
  }
};"""
IS_WATCHING = "part => sockets.some((one) => one.url.includes(part) && one.readyState === 1)"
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
    done = Cli({**addresses, "HOME": str(server.directory)})(*command)
    assert done.returncode == 0, done.stderr
    return done.stdout


def token_of(server: Orchestrator, user: str) -> str:
    return str(json.loads(run(server, "access", "tokens", "create", user, "-o", "json"))["token"])


def sign_in(page: Page, token: str) -> None:
    page.get_by_label("Its code, or your token").fill(token)
    page.get_by_role("button", name="Sign in").click()
    page.get_by_role("heading", name="Sign in", exact=True).wait_for(state="detached")


def go(page: Page, view: str) -> None:
    page.evaluate("view => void (location.hash = view)", view)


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
    page.get_by_role("alert").wait_for()
    assert page.get_by_role("link", name="first").count() == 0
    page.get_by_label("Namespace").fill(name)
    page.keyboard.press("Enter")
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
