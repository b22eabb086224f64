"""An agent replaces Mube's, with the same variables."""

from __future__ import annotations

import json
import urllib.request
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, HTTPServer
from threading import Thread
from typing import TYPE_CHECKING

from tests.support.nodes.agent import Agent, Cluster
from tests.support.waiting import WAIT_S_MAX, wait_until

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    import pytest
    from tests.support.nodes.containerd import Containerd


@contextmanager
def rejecting_server(received: list[tuple[str, object]]) -> Iterator[str]:
    """Yield the address of a server that notes heartbeats, and does not know their node."""

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            body = self.rfile.read(int(self.headers["content-length"]))
            received.append((self.path, json.loads(body)))
            self.send_error(403)

        def log_message(self, *_: object) -> None:
            """Print nothing."""

    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        thread = Thread(target=server.serve_forever)
        thread.start()
        try:
            yield f"http://127.0.0.1:{server.server_port}"
        finally:
            server.shutdown()
            thread.join()


def get(path: str) -> object:
    with urllib.request.urlopen(f"http://127.0.0.1:10251{path}", timeout=WAIT_S_MAX) as response:
        return json.load(response)


def test_the_variables_decide_about_status_and_heartbeats(
    containerd: Containerd, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The runtime, the version and the capacity were ignored."""
    received: list[tuple[str, object]] = []
    with (
        containerd.network.entered(),
        Cluster(tmp_path) as cluster,
        rejecting_server(received) as address,
    ):
        cluster.ensure_started()
        variables = {
            "MUBE_API_SERVER": address,
            "MUBELET_NODE_NAME": "node-a",
            "MUBELET_RUNTIME": "cri-o",
            "MUBELET_VERSION": "0.1.0",
            "MUBELET_CAPACITY": "7",
            "MUBELET_HEARTBEAT_INTERVAL": "100ms",
            "MUBELET_HEALTH_LISTEN": "127.0.0.1:10251",
            "MUBELET_SHUTDOWN_TIMEOUT": "5s",
        }
        for name, value in variables.items():
            monkeypatch.setenv(name, value)
        agent = Agent(cluster, containerd, "unused", "127.0.0.1")
        agent.set_option("--name", None)
        agent.start()
        try:
            # At the default interval, these take longer than the limit.
            wait_until(lambda: len(received) >= 10, "rejected heartbeats continue")
            about = {"runtime": "cri-o", "version": "0.1.0", "capacity": 7}
            assert received[0] == ("/api/v1/nodes/heartbeat", {"name": "node-a", **about})
            assert get("/healthz") == {"status": "ok"}
            assert get("/status") == {"node": "node-a", **about, "apiServer": address}
            assert cluster.kubectl("get", "nodes", "-o", "name") == "node/node-a\n"
        finally:
            agent.stop()
