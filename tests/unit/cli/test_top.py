"""`decube top` against a server of an earlier release."""

from __future__ import annotations

import json
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer
from typing import TYPE_CHECKING, Any

from tests.support.cli import InnerCli

if TYPE_CHECKING:
    from pathlib import Path

NODE = {"node_id": "old", "leader_addr": "", "is_leader": True}
RESPONSES: dict[str, Any] = {
    "/api/v1/live": {
        "type": "STATE",
        "state": {"node": NODE, "store": {}, "problem": "", "alarm": ""},
    },
    "/kubernetes/api/v1/pods": {
        "columnDefinitions": [{"name": name} for name in ("Name", "Ready", "Status")],
        "rows": [
            {"object": {"metadata": {}}, "cells": cells}
            for cells in (["a", "1/1", "Running"], ["b", "0/1", "Error"], ["c", "0/1", "Completed"])
        ],
    },
}


class OlderServer(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        found = RESPONSES.get(self.path.partition("?")[0])
        body = found or {"error": {"code": "unknown_route", "message": "no such route"}}
        self.send_response(200 if found else 404)
        self.end_headers()
        self.wfile.write(json.dumps(body).encode() + b"\n")


def test_top_works_with_a_server_that_lists_no_problems(tmp_path: Path) -> None:
    with HTTPServer(("127.0.0.1", 0), OlderServer) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        environment = {"DECUBE_ADDRESS": f"127.0.0.1:{server.server_port}", "HOME": str(tmp_path)}
        done = InnerCli(environment)("top")
        server.shutdown()
    assert done.returncode == 0, done.stderr
    assert done.stdout.splitlines() == [
        "old: healthy",
        "pods: 3, 1 unhealthy",
        "problems: unknown: the server is too old to list them",
    ]
