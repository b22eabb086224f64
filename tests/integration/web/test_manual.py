"""A server's copy of the manual: in a browser, over HTTP, and in links to it."""

from __future__ import annotations

import gzip
import http.client
import json
import re
from functools import partial
from typing import TYPE_CHECKING

import pytest
from playwright.sync_api import expect
from tests.support.browser import browser, visit
from tests.support.cli import InnerCli
from tests.support.node import NodeProcess
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from playwright.sync_api import Locator, Page

FIRST_RESULTS = {
    "tls": "tls",
    "backup": "(backup|application-backups)",
    "install": "install",
    "ingress": "addons",
    "glosary": "glossary",  # only the theme's search tolerates typos
    "schedule": "schedules",
}
ANSWERS = {
    "How do I add a node?": "install#more-machines",
    "pull from a private registry": "nodes#registries",
    "back up and restore": "backup",
    "upgrade": "upgrade",
    "give a colleague access": "access#on-an-installed-server",
    "expose an app with HTTPS": "https",
    "run a job every night": "schedules",
    "why is my pod pending": "orchestrator-troubleshooting#a-pod-is-pending-or-keeps-crashing",
    "move from k3s": "from-kubernetes",
    "which ports to open": "installation#ports",
    "my database when a machine dies": "databases#when-a-machine-dies",
    "database migration": "schema-migrations",
    "secret variable": "variables",
    "get an email when something breaks": "alerts",
    # No section has all of these words.
    "pull from our private Artifactory registry": "nodes#registries",
}


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[NodeProcess]:
    with NodeProcess(tmp_path_factory.mktemp("manual")) as running:
        running.ensure_started()
        yield running


def fetch(node: NodeProcess, path: str, **headers: str) -> tuple[int, dict[str, str], bytes]:
    """Send a path as it is: other clients would resolve its dots."""
    connection = http.client.HTTPConnection(node.rest_address, timeout=60)
    connection.request("GET", path, headers={k.replace("_", "-"): v for k, v in headers.items()})
    response = connection.getresponse()
    found = response.status, {k.lower(): v for k, v in response.getheaders()}, response.read()
    connection.close()
    return found


def search(page: Page, words: str) -> Locator:
    """Type into the open search, and return the links of its results."""
    page.get_by_role("combobox").fill(words)
    return page.locator('ol a[href*="?h="]')


def background(page: Page) -> str:
    return str(page.evaluate("getComputedStyle(document.body).backgroundColor"))


def test_a_reader_navigates_searches_and_copies_without_another_host(node: NodeProcess) -> None:
    with browser() as running, visit(running, node.rest_address) as page:
        page.context.grant_permissions(["clipboard-read", "clipboard-write"])
        page.get_by_role("link", name="Manual").click()
        page.get_by_role("navigation", name="Tabs").get_by_role("link", name="Operate").click()
        sidebar = page.get_by_role("navigation", name="Navigation", exact=True)
        sidebar.get_by_role("link", name="Doctor").click()
        page.wait_for_url("**/manual/doctor.html")

        page.locator("article").get_by_title("Copy to clipboard").first.click()
        clipboard = partial(page.evaluate, "navigator.clipboard.readText()")
        wait_until(lambda: clipboard().startswith("sudo decube doctor\n"), "it is copied")

        page.goto(f"http://{node.rest_address}/manual/api.html")
        page.locator(".highlight:has(.gp):has(.go)").get_by_title("Copy to clipboard").first.click()
        wait_until(lambda: "decube doctor" not in clipboard(), "it is copied")
        assert not clipboard().startswith("$")

        light = background(page)
        page.get_by_title("Switch to dark mode").click()
        expect(page.locator("body")).to_have_attribute("data-md-color-scheme", "slate")
        page.reload()
        assert background(page) != light

        page.get_by_role("button", name="Search").first.click()
        for words, name in FIRST_RESULTS.items():
            first = search(page, words).first
            expect(first).to_have_attribute("href", re.compile(rf"/{name}\.html"))
        first.click()
        page.wait_for_url("**/manual/schedules.html*")


def test_everyday_questions_take_one_click_or_one_search(node: NodeProcess) -> None:
    with browser() as running, visit(running, node.rest_address) as page:
        page.goto(f"http://{node.rest_address}/manual/")
        tasks = page.locator("#how-do-i + ul")
        page.get_by_role("button", name="Search").first.click()
        for question, answer in ANSWERS.items():
            name, mark, anchor = answer.partition("#")
            expect(tasks.locator(f'a[href="{name}.html{mark}{anchor}"]')).to_have_count(1)
            address = re.compile(rf"/{name}\.html\?[^#]*{mark}{anchor}$")
            expect(search(page, question).first).to_have_attribute("href", address)


def test_the_command_gives_the_same_answers() -> None:
    found = partial(InnerCli(reason="it needs no server"), "manual", "--search", "-o", "name")
    assert {question: found(question).stdout.split()[0] for question in ANSWERS} == ANSWERS


def test_the_search_has_no_design_notes(node: NodeProcess) -> None:
    items = json.loads(fetch(node, "/manual/search.json")[2])["items"]
    pages = {item["location"].partition(".html")[0] for item in items}
    assert {"tls", "changelog", "cli"} <= pages
    assert [name for name in pages if name[:4].isdigit()] == []
    assert fetch(node, "/manual/0060-the-manual-in-the-product.html")[0] == 200


def test_a_hint_of_the_web_page_links_to_the_section_that_it_names(node: NodeProcess) -> None:
    draw = """async (text) => {
      const { withCommands } = await import("./web/show/basics.js");
      const { render } = await import("./web/libraries/preact.js");
      render(withCommands(text), document.body.appendChild(document.createElement("aside")));
    }"""
    with browser() as running, visit(running, node.rest_address) as page:
        page.evaluate(draw, "`decube status`, `decube manual ../a`, `decube manual doctor#checks`")
        page.locator("body > aside").get_by_role("link").press("Enter")
        expect(page.locator("h2:target")).to_contain_text("Checks")


def test_files_are_compressed_and_cached(node: NodeProcess) -> None:
    status, headers, page = fetch(node, "/manual/tls.html")
    assert (status, headers["cache-control"]) == (200, "no-cache")
    assert "default-src 'none'; script-src 'self' 'sha256-" in headers["content-security-policy"]
    assert gzip.decompress(fetch(node, "/manual/tls.html", accept_encoding="gzip")[2]) == page
    assert fetch(node, "/manual/tls.html", if_none_match=headers["etag"])[0] == 304
    (script,) = re.findall(r'<script src="\./([^"]+)"', page.decode())
    assert "immutable" in fetch(node, f"/manual/{script}")[1]["cache-control"]
    assert fetch(node, "/manual/files/examples/shop.yaml")[1]["content-type"].startswith("text/pl")


def test_short_addresses_redirect_and_others_are_not_found(node: NodeProcess) -> None:
    short = {"/manual": "manual/", "/manual/tls": "tls.html", "/manual/tls/": "../tls.html"}
    assert {path: fetch(node, path)[1]["location"] for path in short} == short
    for name in (
        "nothing.html",
        "../pages.py",
        "%2e%2e/site/tls.html",
        "assets",
        "a%00",
        "a" * 999,
    ):
        assert fetch(node, f"/manual/{name}")[0] in (400, 404), name


def test_the_command_prints_the_address_of_the_servers_copy(node: NodeProcess) -> None:
    for address in (node.rest_address, f"unix:{node.directory}/data/rest.sock"):
        cli = InnerCli({"DECUBE_ADDRESS": address}, reason="the manual needs no login")
        done = cli("manual", "--url", "doctor#checks")
        assert done.stdout == f"http://{node.rest_address}/manual/doctor.html#checks\n", done.stderr


def test_doctor_links_to_the_manual_of_a_server_that_responds(tmp_path: Path) -> None:
    """A setting that weakens access control makes it warn, with a page in its remedy."""
    settings = {"DECUBE_ACCESS_INSECURE_OPEN_ROUTES": "true"}
    cli = InnerCli(
        {"HOME": str(tmp_path), **settings},
        reason="`doctor` checks the settings on the server's machine",
    )
    doctor = partial(cli, "doctor", "--data-dir", f"{tmp_path}/data")
    with NodeProcess(tmp_path, **settings) as node:
        node.ensure_started()
        printed = doctor().stdout
        manual = f"http://{node.rest_address}/manual"
        assert f"manual:  {manual}/configuration.html\n" in printed
        assert f"these checks: {manual}/doctor.html\n" in printed
        assert json.loads(doctor("-o", "json").stdout)["manual"] == f"{manual}/doctor.html"
        assert node.stop() == 0
    assert "these checks: `decube manual doctor`\n" in doctor().stdout


def test_a_former_name_redirects_to_its_page(node: NodeProcess) -> None:
    status, headers, _ = fetch(node, "/manual/deploy.html")
    assert (status, headers["location"]) == (307, "custom-installation.html")
