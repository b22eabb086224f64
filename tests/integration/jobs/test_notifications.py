"""A receiver learns the end of a run from a running server."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

from tests.support.network.http_server import responding, send
from tests.support.node import NodeProcess
from tests.support.waiting import wait_until

from decube.client.local_token import with_local_token
from decube.client.rest import RestClient

if TYPE_CHECKING:
    from http.server import BaseHTTPRequestHandler
    from pathlib import Path


def test_a_cancelled_run_is_reported_to_its_job_and_its_callback_url(tmp_path: Path) -> None:
    received = []

    def receive(request: BaseHTTPRequestHandler) -> None:
        body = json.loads(request.rfile.read(int(request.headers["content-length"])))
        is_signed = request.headers["webhook-signature"].startswith("v1,")
        received.append((request.path, body["id"], body["state"], is_signed))
        send(request, b"")

    settings = {
        "DECUBE_NOTIFICATIONS_ALLOWED_NETWORKS": "127.0.0.0/8",
        "DECUBE_NOTIFICATIONS_SIGNING_SECRET": "a secret",
    }
    with responding(receive) as address, NodeProcess(tmp_path, **settings) as node:
        node.ensure_started()
        client = with_local_token(RestClient(node.rest_address, 30))
        notify = [{"type": "webhook", "to": f"http://{address}/job"}]
        job = {"name": "backup", "command": ["true"], "notify": notify}
        client.call("POST", "/api/v1/jobs", body=job)
        request = {"job": "backup", "callback_url": f"http://{address}/run"}
        run_id = client.call("POST", "/api/v1/runs", body=request)["run"]["id"]
        client.call("POST", f"/api/v1/runs/{run_id}/cancel")
        wait_until(lambda: len(received) == 2, "both notifications arrive")
    assert sorted(received) == [
        ("/job", run_id, "CANCELLED", True),
        ("/run", run_id, "CANCELLED", True),
    ]


def test_an_undelivered_notification_is_a_problem(tmp_path: Path) -> None:
    with NodeProcess(tmp_path) as node:
        node.ensure_started()
        client = with_local_token(RestClient(node.rest_address, 30))
        notify = [{"type": "mail", "to": "ops@example.test"}]
        job = {"name": "backup", "command": ["true"], "notify": notify}
        client.call("POST", "/api/v1/jobs", body=job)
        run_id = client.call("POST", "/api/v1/runs", body={"job": "backup"})["run"]["id"]
        client.call("POST", f"/api/v1/runs/{run_id}/cancel")

        def messages() -> list[str]:
            problems = client.call("GET", "/api/v1/problems")["problems"]
            return [problem["message"] for problem in problems if problem["name"] == run_id]

        wait_until(messages, "the problem is listed")
        assert messages() == [
            "its mail notification was dropped: no mail is sent: set notifications.mail_server"
        ]
