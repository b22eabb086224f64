"""The checks after a login say what the server has not shown to the user."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

from tests.support.network.http_server import responding, send

from decube.client.rest import RestClient
from decube.doctor.checks.remote import check_workloads
from decube.doctor.findings import Result

if TYPE_CHECKING:
    from http.server import BaseHTTPRequestHandler


def test_workloads_are_not_all_well_if_runs_and_backups_are_hidden() -> None:
    hidden = ["disks", "runs", "backups"]
    problems = {"problems": [], "errors": 0, "warnings": 0, "hidden_sources": hidden}

    def respond(request: BaseHTTPRequestHandler) -> None:
        """Respond to a user who may list Deployments, and finds none."""
        body = problems if "/problems" in request.path else {"method": "token", "items": []}
        send(request, json.dumps(body).encode())

    with responding(respond) as address:
        assert list(check_workloads(RestClient(address, 30))) == [
            Result("ok", "nothing that you may see needs attention"),
            Result("skipped", "you may not see the problems of these areas: runs, backups"),
        ]
