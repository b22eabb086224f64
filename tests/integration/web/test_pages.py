"""The web page in a real browser, with a real server and simulated nodes."""

from __future__ import annotations

import json
from contextlib import closing
from datetime import timedelta
from typing import TYPE_CHECKING

import pytest
from tests.support.browser import accessibility_problems, browser, checked, visit
from tests.support.cli import Cli
from tests.support.jobs.executor_process import ExecutorProcess
from tests.support.orchestrator.server import Orchestrator
from tests.support.users import logged_in

from decube.kit.clock import SystemClock
from decube.model.timestamps import rfc3339

if TYPE_CHECKING:
    from collections.abc import Iterator

    from playwright.sync_api import Browser, Page, Route

MARKUP = "<img src=x onerror=alert(1)>"
JOB = {
    "name": "hello",
    "description": MARKUP,
    "command": [
        "sh",
        "-c",
        r'printf "hello %s\n\033[31m<b>red</b>\n5%%\r100%%\a\342\200\256\r\n" "$name"',
    ],
    "env_vars": {"args": [{"name": "name", "required": True, "description": MARKUP}]},
}
WORKFLOW = {
    "name": "rollout",
    "env_vars": {"args": [{"name": "source", "type": "file"}]},
    "steps": [
        {
            "name": "build",
            "command": ["sh", "-c", "cd $DECUBE_RESULTS; mkdir out; cp $source out/app.txt"],
            "results": ["out"],
        },
        {
            "name": "ask",
            "needs": ["build"],
            "approval": {"groups": ["system:masters"], "allow_requester": True, "message": MARKUP},
        },
        {
            "name": "deploy",
            "needs": ["ask"],
            "fan_out": {},
            "command": ["sh", "-c", "echo no space on $EXECUTOR_NAME; exit 3"],
        },
    ],
}


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Orchestrator]:
    """Return a server with content for every page."""
    directory = tmp_path_factory.mktemp("server")
    with Orchestrator(directory) as opened:
        opened.ensure_started()
        cli = cli_of(opened)
        (directory / "hello.json").write_text(json.dumps(JOB))
        for command in (
            ("jobs", "create", "--job-path", str(directory / "hello.json")),
            ("jobs", "schedule", "create", "nightly", "hello", "name=Ann", "--cron", "0 3 * * *"),
            ("leases", "create", "worker-1", "--name", "leader", "--ttl", "1h"),
            ("kv", "put", f"#{MARKUP}", '{"a": 1}'),
        ):
            cli.succeed(*command)
        executor = ExecutorProcess(directory / "executor", opened.rest_address)
        with opened.simulated_nodes(2), closing(executor):
            executor.start()
            opened.kubectl("create", "deployment", "web", "--image=web:1", "--replicas=2")
            opened.kubectl("rollout", "status", "deployment/web", "--timeout=50s")
            assert cli("snapshots", "create", "first").returncode == 0
            yield opened


def cli_of(server: Orchestrator) -> Cli:
    addresses = {"DECUBE_ADDRESS": server.rest_address, "DECUBE_ETCD_ADDRESS": server.etcd_address}
    return Cli({**addresses, "HOME": str(server.directory)}, reason="it prepares the page")


@pytest.fixture(scope="module")
def chromium() -> Iterator[Browser]:
    with browser() as running:
        yield running


@pytest.fixture(scope="module")
def tab(chromium: Browser) -> Page:
    """Return the tab that tests share: loading the page takes more CPU time than most tests."""
    return chromium.new_page(color_scheme="light")


@pytest.fixture
def page(server: Orchestrator, tab: Page) -> Iterator[Page]:
    """Return the page of a user who signed in with a code of the command line, in any view."""
    size = tab.viewport_size
    with checked(tab, server.rest_address):
        if tab.url == "about:blank":
            tab.goto(f"http://{server.rest_address}/")
            sign_in(tab, server)
        yield tab
        tab.unroute_all()
        tab.evaluate("localStorage.clear()")
        tab.goto(f"http://{server.rest_address}/#/none")
        tab.get_by_text("There is no such page.").wait_for()
        tab.set_viewport_size(size)


@pytest.fixture
def own_page(server: Orchestrator, chromium: Browser) -> Iterator[Page]:
    """Return such a page in a browser context of its own, for changes that cannot be undone."""
    with visit(chromium, server.rest_address) as opened:
        sign_in(opened, server)
        yield opened


def sign_in(page: Page, server: Orchestrator) -> None:
    page.get_by_role("link", name="Sign in").first.click()
    code = cli_of(server)("login", "--web", "-o", "name").stdout.strip()
    page.get_by_label("Its code, or your token").fill(code)
    page.get_by_role("button", name="Sign in").click()
    page.get_by_role("button", name="Sign out").wait_for()


def open_view(page: Page, name: str) -> None:
    page.get_by_role("navigation", name="Views").get_by_role("link", name=name, exact=True).click()
    page.get_by_role("heading", name=name, exact=True, level=1).wait_for()


def test_every_page_shows_its_content_and_is_accessible(page: Page) -> None:
    contents = {
        "Overview": "2 of 2 ready",
        "Applications": "There are no applications.",
        "Operations": "snapshot",
        "Pods": "web-",
        "Deployments": "2/2",
        "Services": "kubernetes",
        "Nodes": "simulated-0",
        "Events": "SuccessfulCreate",
        "All kinds": "CronJob",
        "Jobs": "hello",
        "Runs": "There are no runs.",
        "Schedules": "Next days",
        "Executors": "process",
        "Keys": MARKUP,
        "Leases": "worker-1",
        "Snapshots": "first",
        "Standbys": "no standbys",
        "etcd clusters": "manages no etcd cluster",
    }
    for name, text in contents.items():
        open_view(page, name)
        page.get_by_text(text).first.wait_for()
        assert accessibility_problems(page) == [], name


def test_strangers_see_the_store_and_how_to_sign_in(
    server: Orchestrator, chromium: Browser
) -> None:
    with visit(chromium, server.rest_address, "dark") as page:
        page.get_by_text("Healthy").wait_for()
        assert accessibility_problems(page) == []
        open_view(page, "Leases")
        page.get_by_text("worker-1").wait_for()
        open_view(page, "Sign in")


def test_the_navigation_says_who_is_signed_in(page: Page) -> None:
    """It was empty, or `system:anonymous`, for the owner of a server without access control."""
    text = page.get_by_role("navigation", name="Views").get_by_text("Signed in as").inner_text()
    assert "Signed in as the server's owner" in text
    assert "Access control is off" in text


def test_a_wrong_token_is_rejected_also_without_access_control(
    server: Orchestrator, chromium: Browser
) -> None:
    """The page said that the user was signed in, and then closed all views again."""
    page = chromium.new_page()
    page.goto(f"http://{server.rest_address}/#/sign-in")
    page.get_by_label("Its code, or your token").fill("not-a-token-of-this-server")
    page.get_by_role("button", name="Sign in").click()
    page.get_by_role("alert").wait_for()
    page.get_by_role("link", name="Sign in").wait_for()
    page.close()


def test_a_service_account_stays_signed_in_although_jobs_reject_it(
    server: Orchestrator, chromium: Browser
) -> None:
    server.kubectl("create", "serviceaccount", "reader")
    token = server.kubectl("create", "token", "reader").strip()
    with chromium.new_page() as page:
        page.goto(f"http://{server.rest_address}/#/sign-in")
        page.get_by_label("Its code, or your token").fill(token)
        page.get_by_role("button", name="Sign in").click()
        page.locator(".card", has_text="Job runs").get_by_role("link", name="Sign in").wait_for()
        assert page.get_by_role("button", name="Sign out").is_visible()


def test_the_link_of_a_banner_fills_in_its_code(server: Orchestrator, chromium: Browser) -> None:
    code = cli_of(server)("login", "--web", "-o", "name").stdout.strip()
    page = chromium.new_page()
    page.goto(f"http://{server.rest_address}/#/sign-in?code={code}")
    page.get_by_role("button", name="Sign in").click()
    page.get_by_text("Signed in as").wait_for()
    page.close()


def test_a_change_appears_by_itself(server: Orchestrator, page: Page) -> None:
    open_view(page, "Leases")
    cli_of(server)("leases", "create", "worker-2", "--name", "second", "--ttl", "1h")
    page.get_by_text("worker-2").wait_for()
    open_view(page, "Deployments")
    server.kubectl("create", "deployment", "other", "--image=other")
    page.get_by_role("link", name="other").click()
    server.kubectl("rollout", "status", "deployment/other", "--timeout=50s")
    page.get_by_text("1 of 1 ready").wait_for()
    page.get_by_role("group", name="Diagram of related objects").wait_for()
    assert accessibility_problems(page) == []
    server.kubectl("delete", "deployment", "other", "--cascade=foreground")
    page.get_by_text("It was deleted.").wait_for()


def test_messages_of_events_use_the_width_of_a_phone(server: Orchestrator, page: Page) -> None:
    """They had a column for one or two letters."""
    page.set_viewport_size({"width": 390, "height": 800})
    page.goto(f"http://{server.rest_address}/#/kubernetes/apps/deployments/default/web")
    message = page.get_by_text("Scaled up replica set").first
    message.wait_for()
    box = message.bounding_box()
    assert box is not None
    assert box["width"] > 300


def test_a_phone_has_the_reason_of_an_event_next_to_its_age(
    server: Orchestrator, page: Page
) -> None:
    """Only its type and namespace were visible, and after a turn of the phone the order stayed."""
    page.goto(f"http://{server.rest_address}/#/kubernetes/core/events")
    page.get_by_role("columnheader").nth(1).get_by_text("Namespace").wait_for()
    page.set_viewport_size({"width": 390, "height": 800})
    page.get_by_role("columnheader").nth(1).get_by_text("Reason").wait_for()


@pytest.mark.parametrize("width", [1280, 390])
def test_the_list_of_events_shows_whole_messages(
    server: Orchestrator, page: Page, width: int
) -> None:
    """They were cut after 20 characters, and on a phone they were off screen."""
    page.set_viewport_size({"width": width, "height": 800})
    page.goto(f"http://{server.rest_address}/#/kubernetes/core/events?q=Scaled")
    assert page.get_by_role("cell", name="Scaled up replica set").first.evaluate(
        "cell => cell.scrollWidth <= cell.clientWidth"
        " && cell.getBoundingClientRect().right <= innerWidth"
    )
    assert accessibility_problems(page) == []


def test_tabs_share_a_sign_in_and_a_sign_out(server: Orchestrator, own_page: Page) -> None:
    """A new tab needed a new code."""
    second = own_page.context.new_page()
    second.goto(f"http://{server.rest_address}/#/kubernetes/apps/deployments")
    second.get_by_role("link", name="web", exact=True).wait_for()
    assert second.context.cookies() == []
    assert second.evaluate("localStorage.length") == 0
    second.get_by_role("button", name="Sign out").click()
    own_page.get_by_role("link", name="Sign in").first.wait_for()


def test_a_node_has_the_number_of_its_unfinished_pods(server: Orchestrator, page: Page) -> None:
    """A node with many finished pods looked like the busiest."""
    open_view(page, "Overview")
    count = server.kubectl("get", "pods", "-o", "jsonpath={..spec.nodeName}").count("simulated-0")
    metadata = {"annotations": {"simulation.decube.io/outcome": "succeed"}}
    template = {"metadata": metadata, "spec": {"nodeName": "simulated-0"}}
    flags = ("--image=a", "--restart=Never", f"--overrides={json.dumps(template)}")
    server.kubectl("run", "finished", *flags)
    page.locator(".card").get_by_text("Completed").wait_for()
    page.locator(".card li", has_text="simulated-0").get_by_text(f"{count} pod").wait_for()
    server.kubectl("delete", "pod", "finished")


def test_summaries_have_the_essentials(server: Orchestrator, page: Page) -> None:
    spec = {
        "nodeName": "simulated-1",
        "initContainers": [{"name": "a", "image": "a", "resources": {"requests": {"cpu": "750m"}}}],
    }
    server.kubectl("run", "sized", "--image=a", f"--overrides={json.dumps({'spec': spec})}")
    server.kubectl("create", "configmap", "notes", f"--from-literal=text={MARKUP}")
    server.kubectl("expose", "deployment", "web", "--name=front", "--port=80")
    for view, region, text in (
        ("core/nodes/-/simulated-1", "", "Requested: 0.75 of"),
        ("apps/deployments/default/web", "Revisions", "web:1"),
        ("core/services/default/front", "Endpoints", "web-"),
        ("core/configmaps/default/notes", "Data", MARKUP),
        ("core/namespaces/-/default", "", "Status"),
    ):
        page.goto(f"http://{server.rest_address}/#/kubernetes/{view}")
        within = page.get_by_role("region", name=region) if region else page
        within.get_by_text(text).first.wait_for()
        assert accessibility_problems(page) == [], view
    server.kubectl("delete", "pod/sized", "configmap/notes", "service/front")


def test_a_service_has_its_type_selector_and_ports(server: Orchestrator, page: Page) -> None:
    """Only its address was there."""
    server.kubectl("create", "service", "nodeport", "web", "--tcp=80:8080", "--node-port=30080")
    page.goto(f"http://{server.rest_address}/#/kubernetes/core/services/default/web")
    page.get_by_role("row", name="80-8080 80 TCP 8080 30080").wait_for()
    text = page.get_by_role("main").inner_text()
    assert "NodePort" in text
    assert "app=web" in text
    server.kubectl("delete", "service", "web")


def test_a_deployment_has_the_reasons_of_its_unhealthy_pods(
    server: Orchestrator, page: Page
) -> None:
    """It only said that it does not have minimum availability."""
    server.kubectl("create", "deployment", "broken", "--image=a", "--replicas=0")
    template = {"metadata": {"annotations": {"simulation.decube.io/outcome": "fail"}}}
    patch = {"spec": {"replicas": 2, "template": template}}
    server.kubectl("patch", "deployment", "broken", "-p", json.dumps(patch))
    page.goto(f"http://{server.rest_address}/#/kubernetes/apps/deployments/default/broken")
    page.locator(".diagnosis").get_by_text("code 1").first.wait_for()
    page.goto(f"http://{server.rest_address}/#/none")
    server.kubectl("delete", "deployment", "broken", "--cascade=foreground")


def test_the_overview_shows_a_schedule_that_missed_its_time(
    server: Orchestrator, page: Page
) -> None:
    cli, file = cli_of(server), server.directory / "move.json"
    file.write_text(json.dumps({"name": "move", "command": ["true"]}))
    assert cli("jobs", "create", "-f", str(file)).returncode == 0
    at = rfc3339(SystemClock().now() + timedelta(seconds=30))
    assert cli("jobs", "schedule", "create", "moved", "move", "--at", at).returncode == 0
    assert cli("jobs", "delete", "move").returncode == 0
    open_view(page, "Overview")
    row = page.locator(".attention li").filter(has_text="1 missed")
    row.get_by_text("job move not found").wait_for()
    assert row.get_by_role("link").all_inner_texts() == ["moved"]
    assert f"1, most recently {at}" in cli("jobs", "schedule", "describe", "moved").stdout
    assert cli("jobs", "schedule", "remove", "moved").returncode == 0


def test_windows_do_not_wait_for_the_connections_of_others(
    server: Orchestrator, page: Page
) -> None:
    """Browsers open six connections to a server, and the third window stayed empty."""
    windows = [page]
    for _ in range(3):
        # Such a window has the session of its opener.
        with page.expect_popup() as opened:
            page.evaluate("void window.open('#/none')")
        windows.append(opened.value)
        windows[-1].get_by_role("button", name="Sign out").wait_for()
    for window in windows:
        window.goto(f"http://{server.rest_address}/#/kubernetes/apps/deployments/default/web")
        window.get_by_text("ScalingReplicaSet").first.wait_for()
        window.get_by_role("group", name="Diagram of related objects").wait_for()
    for window in windows[1:]:
        window.close()


def test_a_job_starts_from_its_form_and_shows_its_log_as_text(page: Page) -> None:
    open_view(page, "Jobs")
    page.get_by_role("link", name="hello").click()
    page.get_by_label("name").fill(MARKUP)
    page.locator("form").get_by_role("button", name="Run").click()
    page.get_by_text(f"hello {MARKUP}").wait_for()
    page.get_by_text("SUCCEEDED").wait_for()
    page.get_by_role("button", name="Read again").wait_for()
    lines = page.get_by_role("log").inner_text().splitlines()
    assert lines[1:] == ["<b>red</b>", "5%␍100%␇<U+202E>"]


def test_the_form_of_a_job_sends_what_it_shows(server: Orchestrator, page: Page) -> None:
    parameters = [
        {"name": "scope", "default": "all"},
        {"name": "force", "type": "boolean", "required": True, "default": "False"},
        {"name": "hosts", "default": "a\nb"},
    ]
    script = 'echo "[$scope] $force $(printf %s "$hosts" | tr "\\n" +)"'
    job = {"name": "clean", "command": ["sh", "-c", script], "env_vars": {"args": parameters}}
    created = cli_of(server)("jobs", "create", "-f", "-", typed=json.dumps(job))
    assert created.returncode == 0, created.stderr
    page.goto(f"http://{server.rest_address}/#/jobs/clean")
    page.get_by_label("scope").clear()
    page.locator("form").get_by_role("button", name="Run").click()
    page.get_by_role("log").get_by_text("[] false a+b").wait_for()


def test_a_workflow_is_approved_and_shows_the_log_of_each_machine(
    server: Orchestrator, page: Page
) -> None:
    created = cli_of(server)("jobs", "create", "-f", "-", typed=json.dumps(WORKFLOW))
    assert created.returncode == 0, created.stderr
    page.goto(f"http://{server.rest_address}/#/jobs/rollout")
    graph = page.get_by_role("region", name="Steps")
    graph.get_by_text("deploy", exact=True).wait_for()
    page.get_by_label("source").set_input_files(
        {"name": "a.txt", "mimeType": "text/plain", "buffer": b"built\n"}
    )
    page.locator("form").get_by_role("button", name="Run").click()
    approval = page.get_by_role("region", name="Approval of ask")
    approval.get_by_text(MARKUP).wait_for()
    with page.expect_download() as download:
        page.get_by_role("button", name="out/app.txt").click()
    assert download.value.path().read_text() == "built\n"
    approval.get_by_label("Comment").fill("go")
    approval.get_by_role("button", name="Approve").click()

    page.get_by_role("log").get_by_text("no space on one-").wait_for()
    page.get_by_role("row").filter(has_text="FAILED").get_by_role(
        "cell", name="3", exact=True
    ).wait_for()
    assert accessibility_problems(page) == []
    graph.get_by_text("ask", exact=True).click()
    page.get_by_text("go", exact=True).wait_for()
    page.get_by_role("button", name="Retry from the failed step").click()
    page.get_by_role("dialog").get_by_role("button", name="Retry").click()
    page.wait_for_url(lambda url: "step=" not in url)
    graph.get_by_text("build", exact=True).click()
    page.get_by_text("Reused from").wait_for()


def test_a_rejected_form_keeps_what_was_typed(page: Page) -> None:
    """All fields returned to their defaults."""
    open_view(page, "Jobs")
    page.get_by_role("link", name="hello").click()
    rejection = {"error": {"message": "name is not valid"}}
    page.route("**/api/v1/runs", lambda route: route.fulfill(status=400, json=rejection), times=1)
    page.get_by_label("name").fill("Ann")
    page.locator("form").get_by_role("button", name="Run").click()
    page.get_by_role("alert").wait_for()
    assert page.get_by_label("name").input_value() == "Ann"


def test_shortcuts_can_be_turned_off(page: Page) -> None:
    """WCAG asks for it, because speech input presses letters too."""
    # The page forgets "g" after a second, so its clock stands still.
    page.evaluate("() => { const now = performance.now(); performance.now = () => now; }")
    page.keyboard.type("gl")
    page.evaluate("delete performance.now")
    page.get_by_role("heading", name="Leases").wait_for()
    page.get_by_role("button", name="Shortcuts").click()
    page.get_by_label("Use these keys").uncheck()
    page.get_by_role("button", name="Close").click()
    page.keyboard.type("gk")
    assert page.evaluate("location.hash") == "#/leases"


def test_a_value_keeps_its_long_numbers(server: Orchestrator, page: Page) -> None:
    """They were rounded."""
    cli_of(server)("kv", "put", "id", '{"id": 9007199254740993}')
    page.goto(f"http://{server.rest_address}/#/keys/id")
    assert "9007199254740993" in page.locator("pre").inner_text()


def test_a_verification_says_what_was_checked(page: Page) -> None:
    open_view(page, "Snapshots")
    page.get_by_role("button", name="Verify").first.click()
    result = page.get_by_text("first is intact.")
    assert "Each chunk and the whole data match their SHA-256" in result.inner_text()
    # A missing key looked like a success.
    wrong_key = {"valid": False, "chunks_checked": 1, "bytes_checked": 1}
    wrong_key |= {"key_error": "no key fits", "errors": ["no key fits"]}
    page.route("**/snapshots/*/verify", lambda route: route.fulfill(json=wrong_key))
    page.get_by_role("button", name="Verify").first.click()
    assert "No key fits" in page.get_by_text("cannot restore first").inner_text()
    page.unroute_all()


def test_a_late_progress_does_not_hide_the_result(page: Page) -> None:
    """The page said that it still checked the snapshot, and all its buttons stayed disabled."""
    open_view(page, "Snapshots")
    statuses: list[Route] = []
    responses: list[Route] = []
    page.route("**/snapshots/*/status", statuses.append)
    page.route("**/snapshots/*/verify", responses.append)
    with page.expect_request("**/snapshots/*/status"):
        page.get_by_role("button", name="Verify").first.click()
    responses[0].continue_()
    page.get_by_text("first is intact.").wait_for()
    with page.expect_response("**/snapshots/*/status") as late:
        statuses[0].continue_()
    late.value.finished()
    page.evaluate("() => new Promise((done) => setTimeout(done, 100))")
    assert page.get_by_role("button", name="Verify").first.is_enabled()
    page.unroute_all()


def test_the_filter_finds_unhealthy_pods(server: Orchestrator, page: Page) -> None:
    template = {"spec": {"nodeSelector": {"disk": "none"}}}
    flags = ("--image=a", f"--overrides={json.dumps(template)}")
    server.kubectl("run", "stuck", *flags)
    open_view(page, "Pods")
    page.get_by_role("link", name="stuck").wait_for()
    page.get_by_label("only unhealthy").click()
    page.get_by_role("row", name="stuck error Unschedulable").wait_for()
    page.get_by_role("link", name="web-").first.wait_for(state="detached")
    server.kubectl("delete", "pod", "stuck")


def test_rows_without_a_number_are_last(page: Page) -> None:
    """Runs that had not started left the durations of the others in disorder."""
    found = page.evaluate("""async () => {
      const address = new URL("show/order.js", document.getElementById("start").src);
      const { Ordering } = await import(address);
      const columns = [{ name: "a", value: (row) => row.a }];
      const rows = [5, NaN, 1, NaN, 3, 2].map((a, key) => ({ a, key }));
      const sorted = (isDown) => new Ordering((row) => row.key)
        .apply(rows, columns, { search: "", column: "a", isDown }).map((row) => String(row.a));
      return [sorted(false), sorted(true)].map((one) => one.join(" "));
    }""")
    assert found == ["1 2 3 5 NaN NaN", "5 3 2 1 NaN NaN"]


def test_a_key_has_the_time_of_a_change_that_the_page_saw(server: Orchestrator, page: Page) -> None:
    """The store records no times, so earlier changes have only limits."""
    cli_of(server)("kv", "put", "flag", "off")
    page.goto(f"http://{server.rest_address}/#/keys/flag")
    page.get_by_role("cell", name="off").wait_for()
    page.get_by_role("button", name="Sign out").wait_for()
    cli_of(server)("kv", "put", "flag", "on")
    latest = page.get_by_role("row", name="on", exact=False).filter(has_text="ago")
    latest.wait_for()
    assert page.get_by_role("row").count() == 3


def test_a_restore_names_what_is_lost(server: Orchestrator, page: Page) -> None:
    cli_of(server)("kv", "put", "late", "x")
    open_view(page, "Snapshots")
    page.get_by_role("button", name="Restore…").first.click()
    assert "later changes will be lost" in page.get_by_role("alertdialog").inner_text()
    page.get_by_role("button", name="Replace all data").click()
    page.get_by_text("first is restored").wait_for()
    found = cli_of(server)("kv", "get", "late")
    assert "late" not in found.stdout


def test_a_deleted_snapshot_leaves_an_open_list(server: Orchestrator, page: Page) -> None:
    assert cli_of(server)("snapshots", "create", "doomed").returncode == 0
    open_view(page, "Snapshots")
    row = page.get_by_role("row").filter(has_text="doomed")
    row.wait_for()
    assert cli_of(server)("snapshots", "delete", "doomed", "--yes").returncode == 0
    row.wait_for(state="detached")


def test_a_terminal_shows_the_same_overview(server: Orchestrator) -> None:
    lines = logged_in(server, "cluster-admin")("top").stdout.splitlines()
    assert lines[0].endswith(": healthy")
    assert "nodes: 2 of 2 ready" in lines
    code, screen = logged_in(server, "view").on_a_terminal("top", typed="\x03", after="Ctrl-C ends")
    assert "healthy" in screen
    assert code == 130


def test_a_change_is_reverted_and_a_deleted_object_restored(
    server: Orchestrator, page: Page
) -> None:
    def confirm(button: str, action: str) -> str:
        page.get_by_role("button", name=button).first.click()
        page.get_by_role("dialog").get_by_role("button", name=action).click()
        page.get_by_role("dialog").wait_for(state="hidden")
        return server.kubectl("get", "configmap/paint", "-o", "jsonpath={.data.colour}")

    server.kubectl("create", "configmap", "paint", "--from-literal=colour=red")
    server.kubectl("patch", "configmap/paint", "-p", json.dumps({"data": {"colour": MARKUP}}))
    page.goto(f"http://{server.rest_address}/#/kubernetes/core/configmaps/default/paint")
    page.get_by_role("tab", name="History").click()
    page.get_by_role("listitem").filter(has_text="kubectl-patch").get_by_text(MARKUP).wait_for()
    assert accessibility_problems(page) == []
    assert confirm("Revert to before this", "Revert") == "red"
    server.kubectl("delete", "configmap/paint")
    page.get_by_text("It was deleted.").wait_for()
    assert confirm("Restore", "Restore") == "red"


def test_secret_values_are_read_only_on_request(server: Orchestrator, page: Page) -> None:
    server.kubectl("create", "secret", "generic", "db", "--from-literal=password=hidden")
    responses: list[str] = []
    page.on("response", lambda response: responses.append(response.url))
    page.goto(f"http://{server.rest_address}/#/kubernetes/core/secrets/default/db?tab=yaml")
    page.get_by_role("button", name="Show them").wait_for()
    before = len(responses)
    page.get_by_role("button", name="Show them").click()
    page.get_by_role("textbox", name="YAML").get_by_text("password: aGlkZGVu").wait_for()
    assert any(url.endswith("/secrets/db") for url in responses[before:])
