"""Reading a log survives broken responses, and following it ends with its run."""

from __future__ import annotations

import sys
from typing import TYPE_CHECKING
from urllib.parse import parse_qsl, urlsplit

import pytest
from tests.support.network.http_server import responding, send

from decube.cli.jobs.logs import LogSelection, follow_to_end, print_log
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


def test_a_log_that_breaks_off_is_continued(capsys: pytest.CaptureFixture[str]) -> None:
    """`jobs logs | less` lost the rest after a pause, without an error."""
    log = b"one\ntwo\nthree\n"

    def respond(request: BaseHTTPRequestHandler) -> None:
        if "/log" not in request.path:
            send(request, b'{"run": {}}')
            return
        offset = int(dict(parse_qsl(urlsplit(request.path).query)).get("offset", 0))
        request.send_response(200)
        state = {"attempt": 1, "offset": offset, "size": len(log), "complete": "true"}
        for name, value in state.items():
            request.send_header(f"decube-log-{name}", str(value))
        request.send_header("decube-run-over", "true")
        request.send_header("content-length", str(len(log) - offset))
        request.end_headers()
        request.wfile.write(log[offset : offset + 5])

    with responding(respond) as address:
        assert print_log(RestClient(address, 10), "1", LogSelection("", "", {}), follow=False) == 0
    assert capsys.readouterr().out == log.decode()
