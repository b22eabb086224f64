"""Following a log ends with its run."""

from __future__ import annotations

import sys
from typing import TYPE_CHECKING

import pytest
from tests.support.network.http_server import responding, send

from decube.cli.jobs.logs import follow_to_end
from decube.client.rest import RestClient
from decube.kit.errors import Unavailable

if TYPE_CHECKING:
    from http.server import BaseHTTPRequestHandler


def test_an_unreadable_log_of_a_finished_run_is_given_up() -> None:
    """`jobs run --wait` hung until the bucket of the logs was back."""
    statuses = iter([503] * 6)

    def respond(request: BaseHTTPRequestHandler) -> None:
        if "/log" in request.path:
            send(request, b"", next(statuses, 404))
        else:
            send(request, b'{"run": {"finished_at": "2026-01-01T00:00:00Z"}}')

    with responding(respond) as address, pytest.raises(Unavailable):
        follow_to_end(RestClient(address, 10), "1", sys.stdout)
