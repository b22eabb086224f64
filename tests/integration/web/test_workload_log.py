"""The logs of all pods of a workload in a real browser. The test plays the agent of their node."""

from __future__ import annotations

import json
import socket
from contextlib import ExitStack, closing
from http.client import HTTPSConnection
from typing import TYPE_CHECKING
from urllib.parse import parse_qs

import pytest
from tests.support.browser import accessibility_problems, browser, checked
from tests.support.cli import Cli
from tests.support.orchestrator.server import Orchestrator
from tests.support.waiting import WAIT_S_MAX

from decube.client.kubernetes.kubeconfig import load_client_config

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from playwright.sync_api import Page

pytestmark = pytest.mark.slow

PODS = 8
"""More than a browser has connections."""
AGENT = "/decube/v1/agents/one"
MANIFESTS = f"""
apiVersion: v1
kind: Node
metadata: {{name: one}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {{name: db}}
spec:
  replicas: {PODS}
  podManagementPolicy: Parallel
  selector: {{matchLabels: {{app: db}}}}
  template:
    metadata: {{labels: {{app: db}}}}
    spec: {{nodeName: one, terminationGracePeriodSeconds: 0, containers: [{{name: a, image: a}}]}}
"""


class Node:
    """Starts containers, and responds to requests for their logs."""

    def __init__(self, server: Orchestrator, stack: ExitStack) -> None:
        self._server, self._stack = server, stack
        self._config = load_client_config(server.kubeconfig)
        self._headers = (
            {"Authorization": f"Bearer {self._config.token}"} if self._config.token else {}
        )
        self._tasks = stack.enter_context(self._request("GET", "tasks").getresponse())
        self.links: dict[str, socket.socket] = {}

    def _request(self, method: str, path: str) -> HTTPSConnection:
        address, context = self._server.kubernetes_address, self._config.destination.context
        connection = HTTPSConnection(address, timeout=WAIT_S_MAX, context=context)
        self._stack.enter_context(closing(connection))
        connection.request(method, f"{AGENT}/{path}", headers=self._headers)
        return connection

    def start(self, pod: str, restarts: int = 0) -> None:
        container = {"name": "a", "image": "a", "imageID": "a", "ready": True}
        status = {**container, "restartCount": restarts, "state": {"running": {}}}
        patch = json.dumps({"status": {"containerStatuses": [status]}})
        self._server.kubectl("wait", "--for=create", f"pod/{pod}")
        self._server.kubectl("patch", "pod", pod, "--subresource=status", "-p", patch)

    def accept(self, status: bytes = b"200") -> dict[str, list[str]]:
        """Begin the response to the next request, and return its query."""
        task = json.loads(next(line for line in self._tasks if line.strip()))
        link = self.links[task["pod"]["name"]] = self._request("POST", f"links/{task['id']}").sock
        assert b" 101 " in link.recv(4096)
        link.sendall(b"[%b, []]\n" % status)
        return parse_qs(task["query"])

    def write(self, pod: str, second: float, text: str) -> None:
        self.links[pod].sendall(f"2030-01-01T01:00:{second:012.9f}+01:00 {text}\n".encode())


def wait_for_lines(page: Page, *lines: str) -> None:
    ends = "(end) => document.querySelector('[role=log]').textContent.endsWith(end)"
    page.wait_for_function(ends, arg="\n".join(lines))


@pytest.fixture
def server(tmp_path: Path) -> Iterator[Orchestrator]:
    with Orchestrator(tmp_path) as opened:
        opened.ensure_started()
        opened.kubectl("apply", "-f", "-", given=MANIFESTS)
        yield opened


@pytest.fixture
def page(server: Orchestrator) -> Iterator[Page]:
    cli = Cli(
        {"DECUBE_ADDRESS": server.rest_address, "HOME": str(server.directory)},
        reason="it only signs the browser in",
    )
    code = cli("login", "--web", "-o", "name").stdout.strip()
    with browser() as running, checked(tab := running.new_page(), server.rest_address):
        tab.goto(f"http://{server.rest_address}/#/sign-in?code={code}")
        tab.get_by_role("button", name="Sign in").click()
        tab.get_by_role("button", name="Sign out").wait_for()
        yield tab


def test_the_log_follows_pods_that_come_restart_and_go(server: Orchestrator, page: Page) -> None:
    page.goto(f"http://{server.rest_address}/#/kubernetes/apps/statefulsets/default/db?tab=log")
    page.get_by_text("waiting for a container to start").wait_for()
    with ExitStack() as stack:
        node = Node(server, stack)
        for number in range(PODS):
            node.start(f"db-{number}")
            node.accept()
        node.write("db-0", 2.5, "second")
        wait_for_lines(page, "db-0  second")
        node.write("db-7", 1.25, "<b>first</b>\u202e")
        wait_for_lines(page, "db-7  <b>first</b><U+202E>", "db-0  second")
        assert accessibility_problems(page) == []

        node.start("db-0", restarts=1)
        assert node.accept()["sinceTime"] == ["2030-01-01T00:00:02.500Z"]
        node.write("db-0", 2.5, "second")
        node.write("db-0", 3, "third")
        server.kubectl("scale", "statefulset/db", "--replicas=1")
        page.get_by_text("following 1 container").wait_for()
        assert node.links["db-7"].recv(1) == b""
        wait_for_lines(page, "db-7  <b>first</b><U+202E>", "db-0  second", "db-0  third")

        for number in range(6_000):
            node.write("db-0", 4, str(number))
        wait_for_lines(page, "db-0  5999")
        assert page.get_by_role("log").inner_text().startswith("db-0  1000\n")
        page.get_by_role("tab", name="Summary").click()
        assert node.links["db-0"].recv(1) == b""


def test_the_log_of_a_pod_begins_when_its_container_starts(
    server: Orchestrator, page: Page
) -> None:
    """The error that the container had not started yet stayed."""
    with ExitStack() as stack:
        node = Node(server, stack)
        page.goto(f"http://{server.rest_address}/#/kubernetes/core/pods/default/db-0?tab=log")
        node.accept(b"400")
        node.links["db-0"].shutdown(socket.SHUT_RDWR)
        page.get_by_role("alert").wait_for()
        node.start("db-0")
        page.get_by_text("live", exact=True).wait_for()
        node.accept()
        node.write("db-0", 1, "first")
        page.get_by_role("log").get_by_text("first").wait_for()

        # It stayed on the run before a restart.
        node.start("db-0", restarts=1)
        page.get_by_text("1 restart").wait_for()
        assert node.accept()["tailLines"] == ["5000"]
        node.write("db-0", 2, "second run")
        page.get_by_role("log").get_by_text("second run").wait_for()
        page.get_by_role("button", name="Download").click()
        assert node.accept() == {"container": ["a"]}


def test_the_log_of_a_pod_opens_on_its_failed_init_container(
    server: Orchestrator, page: Page
) -> None:
    spec = {"nodeName": "one", "initContainers": [{"name": "migrate", "image": "a"}]}
    server.kubectl("run", "app", "--image=a", f"--overrides={json.dumps({'spec': spec})}")
    failed = {"name": "migrate", "state": {"terminated": {"exitCode": 1}}}
    patch = json.dumps({"status": {"initContainerStatuses": [failed]}})
    server.kubectl("patch", "pod", "app", "--subresource=status", "-p", patch)
    with ExitStack() as stack:
        node = Node(server, stack)
        page.goto(f"http://{server.rest_address}/#/kubernetes/core/pods/default/app?tab=log")
        page.get_by_role("log", name="Log of migrate").wait_for()
        assert node.accept()["container"] == ["migrate"]
