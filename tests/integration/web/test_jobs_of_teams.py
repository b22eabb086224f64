"""The jobs and workflows of a team in a real browser, for users with roles in one namespace."""

from __future__ import annotations

import json
from contextlib import ExitStack, closing
from typing import TYPE_CHECKING, Any

import httpx
import pytest
from playwright.sync_api import expect
from tests.support.browser import accessibility_problems, browser
from tests.support.cli import Cli
from tests.support.jobs.executor_process import ExecutorProcess
from tests.support.jobs.git_host import GitHost
from tests.support.orchestrator.server import Orchestrator
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from pathlib import Path

    from playwright.sync_api import Browser, Page, Response, Route

    SignIn = Callable[[str, str], Page]
    Publish = Callable[..., object]

MARKUP = "<img src=x onerror=alert(1)>"
RESTART = {
    "name": "restart",
    "labels": {"tier": "web"},
    "env_vars": {"args": [{"name": "source", "type": "file"}]},
    "command": ["sh", "-c", "echo restarted; cat $source /dev/null > $DECUBE_RESULTS/copy.txt"],
    "results": ["copy.txt"],
}
PURGE = {
    "name": "purge",
    "workflow_timeout_seconds": 3600,
    "max_running": 0,  # Tests leave runs that await their approval.
    "env_vars": {"args": [{"name": "reason", "default": MARKUP}]},
    "steps": [
        {
            "name": "find",
            "outputs": ["TABLES"],
            "command": ["sh", "-c", 'echo "TABLES=events,a/b?c" >> "$DECUBE_OUTPUTS"'],
        },
        {
            "name": "ask",
            "needs": ["find"],
            "approval": {
                "groups": ["leads"],
                "message": "Purge ${find.TABLES}?",
                "parameters": [
                    {"name": "days", "type": "integer", "required": True},
                    {"name": "mode", "choices": ["soft", "hard"]},
                ],
            },
        },
        {
            "name": "purge",
            "needs": ["ask"],
            "for_each": {"step": "find", "value": "TABLES", "separator": ","},
            "inputs": [{"step": "ask", "value": "days"}],
            "command": ["sh", "-c", 'echo "keeping $days days of $ITEM"'],
        },
    ],
}
ROLE_FOR_ONE_JOB = """
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: restart, namespace: shop}
rules:
  - {apiGroups: [decube], resources: [jobs], resourceNames: [restart], verbs: [get]}
  - apiGroups: [decube]
    resources: [runs, runs/log]
    resourceNames: [restart]
    verbs: [create, get, list]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: restart, namespace: shop}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: restart}
subjects: [{apiGroup: rbac.authorization.k8s.io, kind: User, name: otto}]
"""


class Teams:
    """A server with the jobs of two teams and a global one. Its API acts for an administrator."""

    def __init__(self, server: Orchestrator) -> None:
        self.address = server.rest_address
        self._cli = Cli(
            {"DECUBE_ADDRESS": self.address, "HOME": str(server.directory)},
            reason="it prepares the teams of the page",
        )
        self.decube("access", "init", "--user", "root", "--yes")
        groups = {"ada": "system:masters", "lea": "leads", "ed": "leads", "vic": "x", "otto": "x"}
        self.tokens = {user: self.token(user, "--group", group) for user, group in groups.items()}

    def decube(self, *words: str, typed: str = "") -> str:
        done = self._cli(*words, typed=typed)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def token(self, *words: str) -> str:
        return str(
            json.loads(self.decube("access", "tokens", "create", *words, "-o", "json"))["token"]
        )

    def call(
        self, method: str, path: str, body: object = None, user: str = "ada"
    ) -> dict[str, Any]:
        response = httpx.request(
            method,
            f"http://{self.address}/api/v1/{path}",
            json=body,
            headers={"Authorization": f"Bearer {self.tokens[user]}"},
            timeout=30,
        )
        assert response.is_success, response.text
        return dict(response.json())

    def start(self, job: str) -> str:
        return str(self.call("POST", "runs?namespace=shop", {"job": job})["run"]["id"])


@pytest.fixture(scope="module")
def teams(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Teams]:
    directory = tmp_path_factory.mktemp("server")
    with Orchestrator(directory) as server:
        server.environment["DECUBE_JOBS_GIT_ALLOWED_NETWORKS"] = "127.0.0.1/32"
        server.ensure_started()
        teams = Teams(server)
        for namespace in ("shop", "bank"):
            server.kubectl("create", "namespace", namespace)
        for user, role in (("lea", "admin"), ("ed", "edit"), ("vic", "view")):
            teams.decube("access", "grant", role, "--user", user, "--namespace", "shop")
        teams.decube("apply", "-f", "-", typed=ROLE_FOR_ONE_JOB)
        for namespace, job in (
            ("shop", RESTART),
            ("shop", PURGE),
            ("bank", {"name": "audit", "command": ["true"]}),
            ("", {"name": "backup", "command": ["true"]}),
        ):
            teams.call("POST", f"jobs?namespace={namespace}", job)
        nightly = {"name": "nightly", "job": "restart", "cron": "0 3 1 1 *"}
        teams.call("POST", "schedules?namespace=shop", nightly)
        executor = ExecutorProcess(directory / "executor", teams.address)
        label = "namespace.decube.io/shop=true"
        token = teams.token("--executor", executor.name, "--label", label)
        with closing(executor):
            executor.start(environment={"DECUBE_TOKEN": token})
            yield teams


@pytest.fixture(scope="module")
def chromium() -> Iterator[Browser]:
    with browser() as running:
        yield running


@pytest.fixture
def sign_in(teams: Teams, chromium: Browser) -> Iterator[SignIn]:
    """Return a function that opens a view for a user. A denial or script error fails the test."""
    problems: list[str] = []

    def keep_denial(response: Response) -> None:
        # Its denial is how the page learns that it must poll.
        if response.status == 403 and "/api/v1/live" not in response.url:
            problems.append(response.url)

    def open_view(user: str, view: str) -> Page:
        context = contexts.enter_context(chromium.new_context())
        token = json.dumps(teams.tokens[user])
        context.add_init_script(f"sessionStorage.setItem('decube.token', {token})")
        page = context.new_page()
        page.on("response", keep_denial)
        page.on("pageerror", lambda error: problems.append(str(error)))
        page.goto(f"http://{teams.address}/#/{view}")
        return page

    with ExitStack() as contexts:
        yield open_view
    assert problems == []


@pytest.fixture
def publish(teams: Teams) -> Iterator[Publish]:
    """Return a function that publishes the job `shop/own` for one test."""
    teams.call("POST", "jobs?namespace=shop", {"name": "own", "command": ["true"]})
    yield lambda **job: teams.call("PUT", "jobs/own?namespace=shop", job)
    teams.call("DELETE", "jobs/own?namespace=shop")


def confirm(page: Page, action: str) -> None:
    page.get_by_role("dialog").get_by_role("button", name=action, exact=True).click()


def lose_response(page: Page, url: str, act: Callable[[], None]) -> dict[str, Any]:
    """Let a request reach the server, and return the response that the page does not get."""
    lost: list[dict[str, Any]] = []

    def lose(route: Route) -> None:
        lost.append(route.fetch().json())
        route.abort()

    page.route(url, lose, times=1)
    act()
    page.get_by_role("alert").get_by_text("The run may have started").wait_for()
    return lost[0]


def open_link(page: Page, name: str) -> None:
    page.get_by_role("link", name=name, exact=True).first.click()


def expect_first_column(page: Page, *texts: str) -> None:
    expect(page.locator("tbody tr > :first-child")).to_have_text(list(texts))


def buttons_of(page: Page) -> list[str]:
    """Return the actions of a view, once its access reviews have ended."""
    page.wait_for_load_state("networkidle")
    return page.locator(
        "main :is(.tools, form, td, .step-heading) button:visible"
    ).all_inner_texts()


def test_an_editor_runs_the_jobs_and_schedules_of_the_team(sign_in: SignIn) -> None:
    page = sign_in("ed", "")
    page.get_by_role("heading", name="Job runs").wait_for()
    expect(page.get_by_role("link", name="Executors")).to_be_hidden()
    open_link(page, "Jobs")
    expect_first_column(page, "shop/purge", "shop/restart")
    open_link(page, "shop/restart")
    file = {"name": "a.txt", "mimeType": "text/plain", "buffer": b"uploaded\n"}
    page.get_by_label("source").set_input_files(file)  # type: ignore[arg-type]
    page.locator("form").get_by_role("button", name="Run").click()
    page.get_by_role("log").get_by_text("restarted").wait_for()
    with page.expect_download() as download:
        page.get_by_role("button", name="copy.txt").click()
    assert download.value.path().read_text() == "uploaded\n"
    open_link(page, "Schedules")
    page.get_by_role("button", name="Pause").click()
    page.get_by_role("button", name="Resume").click()
    confirm(page, "Resume")
    page.get_by_role("button", name="Pause").wait_for()
    run_now = page.get_by_role("button", name="Run now")
    first = lose_response(page, "**/trigger?*", run_now.click)
    run_now.click()
    page.get_by_role("status").get_by_role("link", name=first["id"]).wait_for()
    assert not page.get_by_role("alert").count()


def test_a_viewer_follows_a_run_and_has_no_buttons(teams: Teams, sign_in: SignIn) -> None:
    page = sign_in("vic", f"runs/{teams.start('purge')}")
    page.get_by_text("Purge events,a/b?c?").wait_for()
    page.get_by_role("log").wait_for()
    assert buttons_of(page) == []
    open_link(page, "shop/purge")
    page.locator("form").get_by_text("vic may not").wait_for()
    assert not page.get_by_role("alert").count()


def test_a_job_names_its_account_and_the_sources_of_its_secrets(
    teams: Teams, sign_in: SignIn
) -> None:
    secrets = [{"name": "DB", "shared": "database", "as_file": True}]
    job = {"name": "dump", "command": ["true"], "service_account": "default"}
    teams.call("POST", "jobs?namespace=bank", {**job, "env_vars": {"secrets": secrets}})
    page = sign_in("ada", "jobs/bank/dump")
    page.get_by_text("DB from the shared secret database, as a file").wait_for()
    expect(page.locator(".facts div", has_text="Service account")).to_contain_text("default")
    teams.call("DELETE", "jobs/dump?namespace=bank")


def test_a_role_for_one_job_shows_and_runs_only_that(teams: Teams, sign_in: SignIn) -> None:
    teams.start("purge")
    page = sign_in("otto", "jobs")
    expect_first_column(page, "shop/restart")
    expect(page.get_by_role("link", name="Schedules")).to_be_hidden()
    open_link(page, "shop/restart")
    page.locator("form").get_by_role("button", name="Run").click()
    page.get_by_role("log").get_by_text("restarted").wait_for()
    page.get_by_role("button", name="Run again").wait_for()
    assert not page.get_by_role("button", name="copy.txt").count()
    open_link(page, "Runs")
    page.get_by_role("columnheader", name="Job").wait_for()
    assert set(page.locator("tbody tr > :first-child").all_inner_texts()) == {"shop/restart"}
    page.evaluate("location.hash = '#/schedules'")
    page.get_by_text("Your roles do not include these schedules.").wait_for()
    assert not page.get_by_role("alert").count()


def test_an_administrator_filters_by_namespace_label_and_approval(
    teams: Teams, sign_in: SignIn
) -> None:
    plain, waiting = teams.start("restart"), teams.start("purge")
    page = sign_in("ada", "jobs?sort=Name")
    page.get_by_role("link", name="bank/audit").wait_for()
    page.get_by_label("Namespace").select_option("bank")
    expect_first_column(page, "bank/audit")
    page.get_by_label("Namespace").select_option(label="Global")
    expect_first_column(page, "backup")
    open_link(page, "Runs")
    page.get_by_role("combobox", name="State").select_option("AWAITING_APPROVAL")
    page.get_by_role("row").filter(has_text=waiting).get_by_text("AWAITING_APPROVAL").wait_for()
    expect(page.get_by_text(plain)).to_be_hidden()
    assert accessibility_problems(page) == []
    page.get_by_role("combobox", name="State").select_option("")
    page.get_by_label("Label selector").fill("tier=web")
    page.keyboard.press("Enter")
    expect(page.get_by_text(waiting)).to_be_hidden()
    page.get_by_text(plain).wait_for()


def test_an_approval_takes_values_for_a_loop_that_can_be_restarted(sign_in: SignIn) -> None:
    requester = sign_in("ed", "jobs/shop/purge")
    requester.locator("form").get_by_role("button", name="Run").click()
    requester.get_by_role("region", name="Approval of ask").wait_for()
    requester.get_by_role("button", name="Cancel").wait_for()
    page = sign_in("lea", requester.url.partition("#/")[2])
    approval = page.get_by_role("region", name="Approval of ask")
    approval.get_by_role("row", name="TABLES events,a/b?c output of find").wait_for()
    approval.get_by_text(MARKUP).wait_for()
    page.get_by_text("60m, ends in").wait_for()
    days = approval.get_by_label("days")
    days.fill("many")
    approval.get_by_role("button", name="Approve").click()
    approval.locator("label", has_text="days *").get_by_role("alert").wait_for()
    expect(days).to_be_focused()
    assert accessibility_problems(page) == []
    assert buttons_of(requester) == ["Cancel"]
    days.fill("30")
    approval.get_by_role("button", name="Approve").click()

    page.get_by_role("button", name="Run again").wait_for()
    open_link(page, "a/b?c")
    page.get_by_role("log").get_by_text("keeping 30 days of a/b?c").wait_for()
    open_link(page, "events")
    page.get_by_role("log").get_by_text("keeping 30 days of events").wait_for()
    page.get_by_role("button", name="Restart from this step").click()
    plan = page.get_by_role("dialog", name="Restart from purge?")
    plan.get_by_role("row", name="find keeps its result").wait_for()
    confirm(page, "Restart")
    page.get_by_text("Retry of").wait_for()
    page.get_by_role("region", name="Steps").get_by_text("find", exact=True).click()
    page.get_by_text("Reused from").wait_for()


def test_a_run_that_timed_out_shows_which_of_hundreds_of_items_ran(
    teams: Teams, sign_in: SignIn
) -> None:
    loop = {"items": [f"table-{number}" for number in range(300)], "parallel_max": 1}
    step = {"name": "dump", "for_each": loop, "command": ["sleep", "600"]}
    job = {"name": "slow", "workflow_timeout_seconds": 1, "steps": [step]}
    teams.call("POST", "jobs?namespace=shop", job)
    run_id = teams.start("slow")
    wait_until(lambda: teams.call("GET", f"runs/{run_id}")["run"]["finished_at"], "it timed out")
    teams.call("DELETE", "jobs/slow?namespace=shop")
    page = sign_in("vic", f"runs/{run_id}")
    page.get_by_text("1s, reached").wait_for()
    rows = page.get_by_role("region", name="The items of dump").locator("tbody tr")
    expect(rows).to_have_count(300)
    page.get_by_role("button", name="299").click()
    expect(rows).to_have_count(299)
    page.get_by_label("Filter items").fill("table-29")
    expect(rows).to_have_count(11)
    open_link(page, "table-299")
    page.get_by_text("There is no log of dump for table-299").wait_for()
    assert accessibility_problems(page) == []


def test_a_source_shows_its_commit_and_why_a_sync_failed(
    teams: Teams, sign_in: SignIn, tmp_path: Path
) -> None:
    with GitHost(tmp_path) as host:
        commit = host.commit({"hello.yaml": "name: hello\ncommand: [echo]"})
        teams.decube("jobs", "sources", "add", "shop/ops", host.url)
        page = sign_in("ed", "jobs")
        sources = page.get_by_role("region", name="Sources")
        expect(sources).to_contain_text(commit[:12])
        host.commit({"<img src=x>.yaml": "name: ["})
        sources.get_by_role("button", name="Sync").click()
        expect(sources).to_contain_text("<img src=x>.yaml is neither YAML")
        assert accessibility_problems(page) == []
        page.get_by_role("link", name="shop/hello").click()
        expect(page.get_by_text(f"shop/ops: hello.yaml of commit {commit[:12]}")).to_be_visible()
        teams.decube("jobs", "sources", "remove", "shop/ops", "--delete-jobs")


@pytest.mark.parametrize("view", ["runs", "jobs/shop/purge"])
def test_the_runs_fit_a_window_of_1280_px(teams: Teams, sign_in: SignIn, view: str) -> None:
    run_id = teams.start("purge")
    wait_until(lambda: teams.call("GET", f"runs/{run_id}")["run"]["awaiting_approval"], "it asks")
    page = sign_in("ada", view)
    page.set_viewport_size({"width": 1280, "height": 720})
    rows = page.get_by_role("region", name="Rows")
    rows.get_by_text(run_id).wait_for()
    assert rows.evaluate("rows => rows.scrollWidth - rows.clientWidth") == 0
    teams.call("POST", f"runs/{run_id}/cancel")


def test_a_form_sends_what_was_typed_once(sign_in: SignIn, publish: Publish) -> None:
    """It dropped line breaks, blocked valid values, changed a choice, and started a second run."""
    texts = [
        {"name": "sql"},
        {"name": "key", "secret": True, "pattern": "a\\nb"},
        {"name": "word", "pattern": "[[:alpha:]]+"},
    ]

    def publish_with(*zones: str) -> None:
        zone = {"name": "zone", "choices": zones, "default": zones[0]}
        publish(command=["true"], env_vars={"args": [*texts, zone]})

    publish_with("a", "b")
    page = sign_in("ed", "jobs/shop/own")
    run = page.locator("form").get_by_role("button", name="Run")
    for name, text in (("sql", "-- all\nselect 1;\n"), ("key", "a\nb"), ("word", "a1")):
        page.locator(f"[name={name}]").focus()
        page.keyboard.insert_text(text)
    page.get_by_text("Must match [[:alpha:]]+").wait_for()
    run.click()
    page.locator("label", has_text="word").get_by_role("alert").wait_for()
    page.locator("[name=word]").fill("abc")
    publish_with("b", "c")
    page.get_by_text("This job was published again").wait_for()
    expect(page.locator("[name=zone] :checked")).to_have_text("a (no longer a choice)")
    assert accessibility_problems(page) == []
    page.locator("[name=zone]").select_option("c")

    first = lose_response(page, "**/runs?namespace=shop", run.click)["run"]
    run.click()
    page.wait_for_url(f"**/runs/{first['id']}")
    assert first["arguments"] == {"sql": "-- all\nselect 1;\n", "word": "abc", "zone": "c"}


def test_a_retry_asks_first_and_says_what_it_repeats(
    teams: Teams, sign_in: SignIn, publish: Publish
) -> None:
    """A second click on "Cancel" started a run, and a retry repeated items without a word."""
    items = {"items": ["good", "bad"], "parallel_max": 1}
    loop = {"name": "each", "for_each": items, "command": ["sh", "-c", "test $ITEM = good"]}
    tidy = {"name": "tidy", "needs": ["each"], "when": "always", "command": ["true"]}
    publish(steps=[loop, tidy])
    failed = teams.start("own")
    page = sign_in("ed", f"runs/{failed}")
    page.get_by_role("button", name="Retry from the failed step").click()
    page.get_by_role("row", name="each runs again, also for 1 that succeeded: good").wait_for()
    assert accessibility_problems(page) == []
    retry = lose_response(page, "**/retry?*", lambda: confirm(page, "Retry"))["run"]["id"]
    page.get_by_role("dialog").get_by_role("link", name=retry).wait_for()
    confirm(page, "Retry")
    page.wait_for_url(f"**/runs/{retry}")
    open_link(page, failed)
    expect(page.locator(".facts div", has_text="Retried as")).to_contain_text(retry)

    waiting = teams.start("purge")
    page.evaluate(f"location.hash = '#/runs/{waiting}'")
    page.get_by_role("region", name="Approval of ask").wait_for()
    page.get_by_role("button", name="Cancel").click()
    page.get_by_role("button", name="Cancel").wait_for(state="detached")
    page.get_by_role("button", name="Run again").wait_for()
    page.mouse.down()
    page.mouse.up()
    page.get_by_role("dialog", name="Run shop/purge again?").wait_for()
    assert "retried_as" not in teams.call("GET", f"runs/{waiting}")["run"]


def test_a_second_click_does_not_approve_the_next_step(
    teams: Teams, sign_in: SignIn, publish: Publish
) -> None:
    """Its form appeared in the place of the first one."""
    ask = {"approval": {"groups": ["leads"]}}
    publish(steps=[{"name": "one", **ask}, {"name": "two", "needs": ["one"], **ask}])
    run_id = teams.start("own")
    page = sign_in("lea", f"runs/{run_id}")
    page.get_by_role("button", name="Approve").click()
    page.get_by_role("region", name="Approval of two").get_by_role("button").first.wait_for()
    expect(page.locator(".note:hover")).to_have_text("Step one: approved by lea.")
    teams.call("POST", f"runs/{run_id}/cancel")


def test_who_retries_a_run_is_not_offered_to_approve_it(teams: Teams, sign_in: SignIn) -> None:
    """The first requester got the form, and then a denial."""
    first = teams.call("POST", "runs?namespace=shop", {"job": "purge"}, user="ed")["run"]["id"]
    teams.call("POST", f"runs/{first}/cancel")
    wait_until(lambda: teams.call("GET", f"runs/{first}")["run"]["finished_at"], "it ended")
    second = teams.call("POST", f"runs/{first}/retry")["run"]["id"]
    page = sign_in("ed", f"runs/{second}")
    page.get_by_text("a member of leads who did not request the run").wait_for()
    assert buttons_of(page) == ["Cancel"]


def test_a_member_outside_the_groups_of_a_job_gets_no_denied_button(
    teams: Teams, sign_in: SignIn, publish: Publish
) -> None:
    """Only the button "Run" knew of groups, and Enter submitted the form without it."""
    count = {"args": [{"name": "count", "type": "integer"}]}
    publish(command=["true"], authorized_groups=["dba"], restrict_logs=True, env_vars=count)
    name = "own-" + "long-" * 10 + "name"
    schedule = {"name": name, "job": "own", "cron": "0 3 1 1 *", "paused": True}
    teams.call("POST", "schedules?namespace=shop", schedule)
    run_id = teams.start("own")
    page = sign_in("ed", f"runs/{run_id}")
    page.get_by_text("SUCCEEDED").wait_for()
    page.get_by_text("ed may not read the logs").wait_for()
    assert buttons_of(page) == []
    open_link(page, "shop/own")
    page.get_by_text("only members of dba may").wait_for()
    page.get_by_label("count").press("Enter")
    page.set_viewport_size({"width": 1280, "height": 720})
    with page.expect_response(f"**/{name}/actions?*"):
        open_link(page, "Schedules")
    expect(page.get_by_role("button", name="Pause")).to_be_in_viewport(ratio=1)
    assert buttons_of(page) == ["Run now", "Pause"]  # those of the other schedule
    teams.call("DELETE", f"schedules/{name}?namespace=shop")

    # A run that the user may not see is like one that does not exist.
    hidden, absent = (
        json.dumps(teams.call("GET", f"runs/{asked}/actions", user="otto")).replace(asked, "ID")
        for asked in (run_id, "1" * 19)
    )
    assert json.loads(hidden)["allowed"] == []
    assert hidden == absent


def test_each_attempt_has_its_whole_log(teams: Teams, sign_in: SignIn, publish: Publish) -> None:
    """Only the last 5,000 lines of the last attempt could be read."""
    script = "n=${DECUBE_ATTEMPT##*[!0-9]}; echo attempt $n; seq 5001; echo end $n; exit 3"
    publish(command=["sh", "-c", script], retries={"max": 1, "delay_seconds": 0})
    page = sign_in("vic", f"runs/{teams.start('own')}")
    page.get_by_role("log").get_by_text("end 2").wait_for()
    page.get_by_label("Attempt").select_option(label="Attempt 1: FAILED")
    page.get_by_role("log").get_by_text("end 1").wait_for()
    with page.expect_download() as download:
        page.get_by_role("button", name="Download").click()
    assert download.value.path().read_text().startswith("attempt 1\n1\n2\n")
