"""One evaluation of Kubernetes objects, in the API, `top`, `doctor` and the web page."""

from __future__ import annotations

import json
import tarfile
from itertools import islice
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.browser import accessibility_problems, browser, visit
from tests.support.cli import InnerCli
from tests.support.orchestrator.kubernetes_requests import response_of
from tests.support.orchestrator.server import Orchestrator
from tests.support.waiting import wait_until

from decube.client.rest import RestClient
from decube.client.routes import PROBLEMS

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path


class Server(Orchestrator):
    """A server in guarded mode."""

    def cli(self, *command: str) -> str:
        environment = {"DECUBE_ADDRESS": self.rest_address, "HOME": str(self.directory)}
        cli = InnerCli(environment, reason="it prepares problems and the users who see them")
        done = cli(*command)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    def problems(self, token: str = "", **query: str) -> list[dict[str, Any]]:
        owner = f"unix:{self.directory}/data/rest.sock"
        client = RestClient(self.rest_address if token else owner, 60)
        client.token = token
        found: list[dict[str, Any]] = []

        def is_evaluated() -> bool:
            found[:] = client.call("GET", PROBLEMS, query=query)["problems"]
            return all(problem["reason"] != "CheckFailed" for problem in found)

        wait_until(is_evaluated, "the evaluation has finished")
        return found

    def token_of(self, user: str) -> dict[str, Any]:
        return dict(json.loads(self.cli("access", "tokens", "create", user, "-o", "json")))


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server]:
    """Return a server without nodes, so `shop/web` cannot run. The pod `odd` has failed."""
    with Server(tmp_path_factory.mktemp("problems")) as found:
        found.ensure_started()
        found.kubectl("create", "namespace", "shop")
        found.kubectl("create", "deployment", "web", "-n", "shop", "--image=a", "--replicas=2")
        found.kubectl("create", "deployment", "idle", "-n", "shop", "--image=a", "--replicas=0")
        template = {"spec": {"schedulerName": "none"}}
        found.kubectl("run", "odd", "--image=a", f"--overrides={json.dumps(template)}")
        status = {"phase": "Failed", "reason": "Odd", "message": "<b>\x9b2J"}
        found.kubectl(
            "patch", "pod", "odd", "--subresource=status", "-p", json.dumps({"status": status})
        )
        wait_until(lambda: len(found.problems(resource="pods")) == 3, "all pods are problems")
        wait_until(lambda: names(found.problems()) == ["web", "odd"], "web stands for its pods")
        yield found


def names(problems: list[dict[str, Any]]) -> list[str]:
    return [problem["name"] for problem in problems]


def test_a_user_sees_only_the_objects_and_causes_that_they_may_read(server: Server) -> None:
    token = server.token_of("ann")["token"]
    assert server.problems(token) == server.problems(token, resource="pods") == []
    shop = ("-n", "shop")
    server.kubectl("create", "role", "apps", *shop, "--verb=get,list", "--resource=deployments")
    server.kubectl("create", "rolebinding", "apps", *shop, "--role=apps", "--user=ann")
    wait_until(lambda: names(server.problems(token)) == ["web"], "ann sees the Deployment")
    assert "Pod" not in server.problems(token)[0]["message"]
    assert "because Pod web-" in server.problems()[0]["message"]
    assert server.problems(token, resource="pods") == []


def test_a_query_selects_a_resource_and_a_namespace(server: Server) -> None:
    assert names(server.problems(resource="deployments.apps")) == ["web"]
    assert names(server.problems(resource="pods", namespace="default")) == ["odd"]
    assert server.problems(resource="configmaps") == server.problems(resource="none") == []


def test_a_watch_ends_with_its_token_in_guarded_mode(server: Server) -> None:
    bob = server.token_of("bob")
    with response_of(f"http://{server.rest_address}{PROBLEMS}/watch", bob["token"]) as watch:
        assert "kubernetes" not in json.loads(watch.readline())["hidden_sources"]
        server.cli("access", "tokens", "revoke", bob["id"])
        assert len([*islice(watch, 2)]) < 2, "it ends before the second heartbeat"


def test_top_lists_problems_and_escapes_what_a_terminal_would_obey(server: Server) -> None:
    text = server.cli("top")
    assert "error: Deployment shop/web: has 0 of 2 pods ready, because Pod" in text
    assert r"Pod default/odd: has failed: <b>\x9b2J" in text
    pods = json.loads(server.cli("top", "-o", "json"))["pods"]
    assert (len(pods["unhealthy"]), pods["unhealthy"][0]["Name"]) == (3, "odd")


def test_doctor_warns_about_workloads(server: Server) -> None:
    text = server.cli("doctor", "cluster/workloads", "--data-dir", str(server.directory / "data"))
    assert "warning  cluster/workloads  Deployment shop/web: has 0 of 2 pods ready" in text


def test_a_bundle_has_no_messages_of_workloads(server: Server, tmp_path: Path) -> None:
    file, data = tmp_path / "bundle.tar.gz", str(server.directory / "data")
    assert "<b>" in server.cli("doctor", "cluster/workloads", "--data-dir", data, f"--file={file}")
    with tarfile.open(file) as archive:
        findings = archive.extractfile("decube-doctor/findings.json")
        assert findings is not None
        assert b"<b>" not in findings.read()


def test_the_page_counts_links_and_marks_problems_until_they_are_gone(server: Server) -> None:
    with browser() as running, visit(running, server.rest_address) as page:
        page.locator(".attention").get_by_role("link", name="Sign in").click()
        code = server.cli("login", "--web", "-o", "name").strip()
        page.get_by_label("Its code, or your token").fill(code)
        page.get_by_role("button", name="Sign in").click()
        page.get_by_role("link", name="2 problems").wait_for()
        page.get_by_text("Has failed: <b><U+009B>2J").wait_for()
        link = page.locator(".attention").get_by_role("link", name="web")
        assert link.get_attribute("href") == "#/kubernetes/apps/deployments/shop/web"
        assert accessibility_problems(page) == []

        page.get_by_role("link", name="Deployments").click()
        page.get_by_role("row", name="web error Unschedulable").wait_for()
        assert accessibility_problems(page) == []
        page.get_by_label("only unhealthy").click()
        page.get_by_text("1 row", exact=True).wait_for()
        assert not page.get_by_role("link", name="idle").count()

        server.kubectl("run", "brief", "--image=a")
        page.get_by_role("link", name="3 problems").click()
        page.get_by_role("link", name="brief").wait_for()
        server.kubectl("delete", "pod", "brief")
        page.get_by_role("link", name="brief").wait_for(state="detached")
        wait_until(lambda: len(server.problems(resource="pods")) == 3, "the pod is gone")

        containers = [{"name": "a", "image": "a"}]
        template = {"metadata": {"labels": {"a": "b"}}, "spec": {"containers": containers}}
        spec = {"selector": {"matchLabels": {"a": "b"}}, "template": template}
        daemons = {"apiVersion": "apps/v1", "kind": "DaemonSet", "metadata": {"name": "logs"}}
        server.kubectl("create", "-f", "-", given=json.dumps({**daemons, "spec": spec}))
        page.goto(f"http://{server.rest_address}/#/kubernetes/apps/daemonsets/default/logs")
        note = page.locator(".diagnosis", has_text="DaemonSet logs matches no node")
        assert note.locator("code").inner_text() == "decube describe nodes"


def test_a_problem_column_leaves_room_for_the_names_of_pods(server: Server) -> None:
    """At 1280 px their ends were cut off, which tell the pods of a Deployment apart."""
    name = "payment-gateway-worker-7d9c5b6f84-x2x9k"
    server.kubectl("run", name, "--image=a")
    try:
        with browser() as running, visit(running, server.rest_address) as page:
            page.set_viewport_size({"width": 1280, "height": 720})
            page.locator(".attention").get_by_role("link", name="Sign in").click()
            code = server.cli("login", "--web", "-o", "name").strip()
            page.get_by_label("Its code, or your token").fill(code)
            page.get_by_role("button", name="Sign in").click()
            page.get_by_role("link", name="Pods").first.click()
            page.get_by_role("columnheader", name="Problem").wait_for()
            cell = page.get_by_role("cell", name=name)
            assert cell.evaluate("cell => cell.scrollWidth - cell.clientWidth") == 0
    finally:
        server.kubectl("delete", "pod", name)
