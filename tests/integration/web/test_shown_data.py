"""The web page requests only the data that it shows, and shows it like the command line."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import pytest
from playwright.sync_api import expect
from tests.support.browser import browser
from tests.support.cli import Cli
from tests.support.orchestrator.crds import wait_until_established
from tests.support.orchestrator.server import Orchestrator

from decube.apiserver.tables.columns import human_duration

if TYPE_CHECKING:
    from collections.abc import Iterator

    from playwright.sync_api import Page

CORE = "kubernetes/api/v1/namespaces/default"


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Orchestrator]:
    with Orchestrator(tmp_path_factory.mktemp("server")) as opened:
        opened.ensure_started()
        yield opened


@pytest.fixture(scope="module")
def page(server: Orchestrator) -> Iterator[Page]:
    cli = Cli(
        {"DECUBE_ADDRESS": server.rest_address, "HOME": str(server.directory)},
        reason="only the owner can turn access control on",
    )
    assert cli("access", "init", "--user", "ada", "--yes").returncode == 0
    code = cli("login", "--web", "-o", "name").stdout.strip()
    with browser() as chromium:
        tab = chromium.new_page(timezone_id="UTC", locale="en-GB")
        tab.goto(f"http://{server.rest_address}/#/sign-in?code={code}")
        tab.get_by_role("button", name="Sign in", exact=True).click()
        tab.get_by_role("heading", name="Overview").wait_for()
        yield tab


def go(page: Page, path: str) -> None:
    page.evaluate("(path) => { location.hash = `#/${path}`; }", path)


def call(page: Page, module: str, function: str, *arguments: object) -> Any:  # noqa: ANN401 - any JSON
    """Call a function of one of the page's modules."""
    return page.evaluate(
        """async ([module, name, values]) =>
          (await import(new URL(module, document.getElementById("start").src)))[name](...values)""",
        [module, function, list(arguments)],
    )


def post(page: Page, path: str, **body: object) -> Any:  # noqa: ANN401 - any JSON
    return call(page, "core/api.js", "call", path, {"method": "POST", "body": body})


def test_runs_before_the_newest_thousand_are_accounted_for(page: Page) -> None:
    """They did not count as running, could not be listed, and their jobs had no last run."""
    post(page, "api/v1/jobs", name="old", steps=[{"name": "ask", "approval": {"groups": ["ops"]}}])
    post(page, "api/v1/jobs", name="busy", command=["true"])
    post(page, "api/v1/runs", job="old")
    post(page, "api/v1/runs/batch", runs=[{"job": "busy"}] * 1000)
    go(page, "")
    expect(page.get_by_role("link", name="busy", exact=True)).to_have_count(3)
    expect(page.locator(".card", has_text="Job runs")).to_contain_text("1 running")
    go(page, "jobs")
    expect(page.get_by_role("row", name="busy")).to_contain_text("PENDING")
    expect(page.get_by_role("row", name="old")).to_contain_text("AWAITING_APPROVAL")
    go(page, "runs?q=old")
    page.get_by_role("link", name="Older runs").click()
    page.get_by_role("link", name="old", exact=True).wait_for()
    page.get_by_role("combobox", name="State").select_option("RUNNING")
    expect(page.get_by_role("link", name="Newest runs")).to_be_hidden()
    page.get_by_role("link", name="old", exact=True).wait_for()


def test_a_job_shows_the_warnings_of_its_publication(page: Page) -> None:
    steps = [{"name": "ask", "approval": {"groups": ["ops"]}}, {"name": "a", "command": ["true"]}]
    post(page, "api/v1/jobs", name="unguarded", steps=steps)
    go(page, "jobs/unguarded")
    expect(page.get_by_text("approval ask guards nothing")).to_be_visible()


def test_the_page_of_an_object_watches_only_its_pods(server: Orchestrator, page: Page) -> None:
    """It downloaded all pods of the namespace, and for a node those of the cluster."""
    post(page, "kubernetes/api/v1/nodes", metadata={"name": "small"})
    server.kubectl("run", "solo", "--image=a", '--overrides={"spec": {"nodeName": "small"}}')
    server.kubectl("create", "deployment", "web", "--image=a")
    server.kubectl("create", "cronjob", "yearly", "--image=a", "--schedule=@yearly")
    server.kubectl("create", "job", "manual", "--from=cronjob/yearly")
    go(page, "none")
    page.reload()
    urls: list[str] = []
    page.on("websocket", lambda socket: urls.append(socket.url))
    for path, link in {
        "core/nodes/-/small": "pods/default/solo",
        "apps/deployments/default/web": "pods/default/web-",
        "core/pods/default/solo": "pods/default/solo",
        "batch/cronjobs/default/yearly": "pods/default/manual-",
    }.items():
        go(page, f"kubernetes/{path}")
        page.locator(f":is(table, svg, .diagram) a[href*='{link}']").first.wait_for()
    assert {"Selector=" in url for url in urls if "/pods?" in url} == {True}


def test_the_calendar_shows_only_known_times(page: Page) -> None:
    """Both schedules ran "about every 60s", the weekly one also on other days."""
    post(page, "api/v1/jobs", name="timed", command=["true"])
    weekday = page.evaluate("(new Date().getUTCDay() + 2) % 7")
    post(page, "api/v1/schedules", name="weekly", job="timed", cron=f"* * * * {weekday}")
    post(page, "api/v1/schedules", name="four", job="timed", cron=f"0,1,2,3 9 * * {weekday}")
    go(page, "schedules")
    expect(page.locator(".calendar a")).to_have_text(
        [
            "200 times, 00:00 to 03:19 (later times and days not shown) weekly",
            "4 times, 09:00 to 09:03 four",
        ]
    )


def define_kind(server: Orchestrator, page: Page, kind: str, **column_types: str) -> str:
    """Define a kind with a column for each named field, and return the path of its objects."""
    plural = f"{kind.lower()}s"
    version = {
        "name": "v1",
        "served": True,
        "storage": True,
        "schema": {
            "openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}
        },
        "additionalPrinterColumns": [
            {"name": name, "type": column_type, "jsonPath": f".{name}"}
            for name, column_type in column_types.items()
        ],
    }
    names = {"kind": kind, "plural": plural}
    post(
        page,
        "kubernetes/apis/apiextensions.k8s.io/v1/customresourcedefinitions",
        metadata={"name": f"{plural}.example.com"},
        spec={"group": "example.com", "scope": "Cluster", "names": names, "versions": [version]},
    )
    wait_until_established(server.kubectl, f"{plural}.example.com")
    page.reload()
    return f"kubernetes/apis/example.com/v1/{plural}"


def test_sizes_and_times_sort_by_value_and_ages_advance(server: Orchestrator, page: Page) -> None:
    """They sorted as text, such as 1Ti, 2Gi, 500Mi, and ages stayed as the server sent them."""
    path = define_kind(server, page, "Disk", Capacity="string", Duration="string", Used="date")
    for name, size, duration, age_s in (
        ("a", "1Ti", "4h", 14_400),
        ("b", "2Gi", "5m", 300),
        ("c", "500Mi", "30s", 30),
    ):
        used = page.evaluate("(age) => new Date(Date.now() - age * 1000).toISOString()", age_s)
        fields = {"metadata": {"name": name}, "Capacity": size, "Duration": duration, "Used": used}
        post(page, path, apiVersion="example.com/v1", kind="Disk", **fields)
    for column in ("Capacity", "Duration", "Used"):
        for sort, names in ((f"-{column}", "abc"), (column, "cba")):
            go(page, f"kubernetes/example.com/disks?sort={sort}")
            expect(page.get_by_role("cell").get_by_role("link")).to_have_text(list(names))
    age = page.get_by_role("cell").nth(3)
    expect(age).not_to_have_text(age.inner_text())


@pytest.mark.parametrize("tab", ["log", "terminal"])
def test_the_default_container_is_chosen(page: Page, tab: str) -> None:
    """The page took the first container."""
    metadata = {"name": tab, "annotations": {"kubectl.kubernetes.io/default-container": "app"}}
    containers = [{"name": name, "image": "a"} for name in ("proxy", "app")]
    post(page, f"{CORE}/pods", metadata=metadata, spec={"nodeName": "n", "containers": containers})
    go(page, f"kubernetes/core/pods/default/{tab}?tab={tab}")
    page.get_by_role("heading", name=tab, exact=True).wait_for()
    expect(page.get_by_role("combobox")).to_have_value("app")


def test_an_event_has_the_time_and_count_of_its_series(page: Page) -> None:
    """It had the time of its first occurrence, and no count."""
    uid = post(page, f"{CORE}/configmaps", metadata={"name": "noisy"})["metadata"]["uid"]
    latest = "2021-01-01T00:00:00.000000Z"
    post(
        page,
        f"{CORE}/events",
        metadata={"name": "repeated"},
        involvedObject={"namespace": "default", "uid": uid},
        lastTimestamp="2020-01-01T00:00:00Z",
        series={"count": 7, "lastObservedTime": latest},
    )
    go(page, "kubernetes/core/configmaps/default/noisy")
    expect(page.locator(".events")).to_contain_text("7 times")
    expect(page.locator(".events time")).to_have_attribute("datetime", latest)


def test_durations_are_formatted_like_those_of_the_server(page: Page) -> None:
    """The page had other thresholds, and no years."""
    for seconds in (int(1.2**power) for power in range(20, 110)):
        assert call(page, "show/time.js", "span", seconds) == human_duration(seconds)


def test_kinds_without_a_watch_are_not_offered(page: Page) -> None:
    """Their pages showed only an error."""
    go(page, "kinds?q=node")
    page.locator("table a[href$='core/nodes']").wait_for()
    assert page.get_by_text("NodeMetrics").count() == 0


def test_a_custom_resource_need_not_report_ready_replicas(server: Orchestrator, page: Page) -> None:
    """It had "0 of 3 ready"."""
    path = define_kind(server, page, "Pool")
    fields = {"metadata": {"name": "a"}, "spec": {"replicas": 3}}
    post(page, path, apiVersion="example.com/v1", kind="Pool", **fields)
    go(page, "kubernetes/example.com/pools/-/a")
    expect(page.locator("main")).to_contain_text("3 desired")
