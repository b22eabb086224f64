"""Receivers and silences on a real server: commands, secrets, webhooks and the web page."""

from __future__ import annotations

import json
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Thread
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.alerts import listed, run
from tests.support.browser import accessibility_problems, browser, visit
from tests.support.cli import InnerCli
from tests.support.node import NodeProcess
from tests.support.waiting import wait_until

from decube.client.rest import RestClient
from decube.client.routes import ALERT_RECEIVERS
from decube.kit.errors import Unauthenticated

if TYPE_CHECKING:
    from collections.abc import Iterator

ADD = ("alerts", "receivers", "add")


class Hooks(ThreadingHTTPServer):
    """Keeps the path, idempotency key and body of each request. Paths in `failing` get 500."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.requests: list[tuple[str, str, Any]] = []
        self.failing: set[str] = set()

    def at(self, path: str) -> list[tuple[str, Any]]:
        return [(key, body) for seen, key, body in self.requests if seen == path]


class _Handler(BaseHTTPRequestHandler):
    server: Hooks

    def do_POST(self) -> None:
        body = json.loads(self.rfile.read(int(self.headers["content-length"])))
        self.server.requests.append((self.path, self.headers.get("idempotency-key", ""), body))
        self.send_response(500 if self.path in self.server.failing else 200)
        self.end_headers()

    def log_message(self, *_: object) -> None:
        pass


@pytest.fixture(scope="module")
def hooks() -> Iterator[Hooks]:
    with Hooks() as server:
        Thread(target=server.serve_forever).start()
        yield server
        server.shutdown()


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[NodeProcess]:
    settings = {
        "DECUBE_ALERTS_DELAY": "1s",
        "DECUBE_NOTIFICATIONS_ALLOWED_NETWORKS": "127.0.0.1/32",
    }
    with NodeProcess(tmp_path_factory.mktemp("alerts"), **settings) as server:
        server.ensure_started()
        yield server


@pytest.mark.parametrize(
    ("options", "error"),
    [
        ((), "give one of --mail"),
        (("--mail", "a@b.c\nBcc: d@e.f"), "is not a mail address"),
        (("--mail", "a@b.c"), "there is no mail server"),
        (("--mail", "a@b.c", "--mail-server", "smtp://u:KEY@b.c"), "contains a user"),
        (("--slack", "hooks.example/KEY"), "is not a URL"),
        (("--slack", "http://127.0.0.1/KEY", "--mail-sender", "a@b.c"), "has no mail_sender"),
    ],
)
def test_a_wrong_receiver_is_not_added(
    node: NodeProcess, options: tuple[str, ...], error: str
) -> None:
    output = run(node, *ADD, "wrong", *options, code=2)
    assert error in output
    assert "KEY" not in output
    assert "wrong" not in run(node, "alerts", "receivers", "list")


def test_only_the_owner_of_an_open_server_manages_receivers(node: NodeProcess) -> None:
    client = RestClient(node.rest_address, 30)
    client.token = "wrong"  # noqa: S105 - none
    with pytest.raises(Unauthenticated):
        client.call("GET", ALERT_RECEIVERS)
    environment = {"DECUBE_ADDRESS": node.rest_address, "HOME": str(node.directory)}
    owner = InnerCli(environment, reason="the subject is a server without access control")
    assert owner("alerts", "receivers", "list").returncode == 0


def test_chat_webhook_and_heartbeat_with_a_failing_receiver(
    node: NodeProcess, hooks: Hooks
) -> None:
    run(node, *ADD, "chat", "--slack", "-", typed=f"\ufeff{hooks.url}/SECRET-chat\r\n")
    run(node, *ADD, "hook", "--webhook", f"{hooks.url}/SECRET-hook")
    run(node, *ADD, "beat", "--heartbeat", f"{hooks.url}/SECRET-beat")
    wait_until(lambda: len(hooks.at("/SECRET-beat")) > 2, "the heartbeat repeats")
    hooks.failing |= {"/SECRET-beat", "/SECRET-hook"}
    wait_until(lambda: len(hooks.at("/SECRET-chat")) == 3, "the chat hears about both")
    assert "Error: AlertReceiver beat" in hooks.at("/SECRET-chat")[1][1]["text"]
    _, first, retry, *_ = hooks.at("/SECRET-hook")
    assert first == retry
    assert (first[0], first[1]["status"]) == (first[1]["id"], "firing")

    shown = run(node, "alerts", "test", code=2) + json.dumps(listed(node, "receivers"))
    assert shown.count("status 500") == 4
    assert "SECRET" not in shown + node.last_output()
    files = (file for file in (node.directory / "data").rglob("*") if file.is_file())
    assert not [file for file in files if b"SECRET-" in file.read_bytes()]

    assert "matches no alert" in run(node, "alerts", "silences", "add", "--name", "baet")
    run(node, "alerts", "silences", "remove", listed(node, "silences")[0]["id"])
    added = run(node, "alerts", "silences", "add", "--name", "be*", "--comment", "<b>moved</b>")
    assert "warning" not in added
    assert "silenced" in run(node, "alerts", "list")
    with browser() as running, visit(running, node.rest_address) as page:
        page.get_by_role("link", name="Alerts").first.click()
        page.get_by_role("row", name="silenced AlertReceiver beat").wait_for()
        page.get_by_role("row", name="error AlertReceiver hook").wait_for()
        page.get_by_role("cell", name="<b>moved</b>").wait_for()
        assert accessibility_problems(page) == []
        page.set_viewport_size({"width": 360, "height": 640})
        page.get_by_role("link", name="AlertReceiver hook").wait_for()
        firing = page.get_by_role("region", name="Firing")
        assert firing.evaluate("(table) => table.scrollWidth <= table.clientWidth")
    run(node, "alerts", "silences", "remove", listed(node, "silences")[0]["id"])

    hooks.failing.clear()
    wait_until(lambda: not listed(node), "the receivers work again")
    for name in ("chat", "hook", "beat"):
        run(node, "alerts", "receivers", "remove", name)
    assert "Alerts are off" in run(node, "alerts", "list")
