"""`decube top` against a server that cannot list the problems of pods."""

from __future__ import annotations

import json
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.cli import InnerCli

if TYPE_CHECKING:
    from pathlib import Path

NODE = {"node_id": "old", "leader_addr": "", "is_leader": True}
FAILED = {
    "kind": "Check",
    "resource": "problems",
    "name": "kubernetes",
    "severity": "warning",
    "reason": "CheckFailed",
    "message": "unknown",
}
RESPONSES: dict[str, Any] = {
    "/api/v1/live": {
        "type": "STATE",
        "state": {"node": NODE, "store": {}, "problem": "", "alarm": ""},
    },
    "/kubernetes/api/v1/pods": {
        "metadata": {},
        "columnDefinitions": [{"name": name} for name in ("Name", "Ready", "Status")],
        "rows": [
            {"object": {"metadata": {}}, "cells": cells}
            for cells in (["a", "1/1", "Running"], ["b", "0/1", "Error"], ["c", "0/1", "Completed"])
        ],
    },
}


class CannedServer(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        found = RESPONSES.get(self.path.partition("?")[0])
        body = found or {"error": {"code": "unknown_route", "message": "no such route"}}
        self.send_response(200 if found else 404)
        self.end_headers()
        self.wfile.write(json.dumps(body).encode() + b"\n")


def run_top(tmp_path: Path) -> list[str]:
    with HTTPServer(("127.0.0.1", 0), CannedServer) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        environment = {"DECUBE_ADDRESS": f"127.0.0.1:{server.server_port}", "HOME": str(tmp_path)}
        done = InnerCli(environment)("top")
        server.shutdown()
    assert done.returncode == 0, done.stderr
    return done.stdout.splitlines()


@pytest.mark.parametrize("unknown", [{"hidden_sources": ["kubernetes"]}, {"problems": [FAILED]}])
def test_pods_whose_problems_are_unknown_do_not_count_as_healthy(
    unknown: dict[str, Any], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    listed = {"problems": [], "errors": 0, "warnings": 0, "hidden_sources": []}
    monkeypatch.setitem(RESPONSES, "/api/v1/problems", listed | unknown)
    assert "pods: 3, 1 unhealthy" in run_top(tmp_path)
