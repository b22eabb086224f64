"""Long requests about snapshots survive a moment in which the server reports no progress."""

from __future__ import annotations

import json
import threading
from typing import TYPE_CHECKING

from tests.support.network.http_server import responding, send
from tests.support.waiting import WAIT_S_MAX

from decube.cli.options import Server as Node
from decube.cli.snapshots.commands import create, verify

if TYPE_CHECKING:
    from http.server import BaseHTTPRequestHandler

    import pytest

SNAPSHOT = "snap-20260131T120000000Z-1f2e3d4c"


class Server:
    """A server with one snapshot, which drops the first requests for its status."""

    def __init__(self) -> None:
        self.dropped = 0
        self.has_dropped = threading.Event()

    def respond(self, request: BaseHTTPRequestHandler) -> None:
        if request.path.endswith("/status"):
            if self.dropped < 2:
                self.dropped += 1
                self.has_dropped.set()
                return
            response: dict[str, object] = {"phase": "idle", "progress": 0}
        elif request.path.endswith("/verify"):
            self.has_dropped.wait(WAIT_S_MAX)
            response = {"id": SNAPSHOT, "valid": True, "chunks_checked": 1, "bytes_checked": 1}
            response |= {"image_checked": True, "errors": []}
        else:
            response = {"snapshot": {"id": SNAPSHOT}}
        send(request, json.dumps(response).encode())


def test_a_result_is_reported_although_its_progress_was_not(
    capsys: pytest.CaptureFixture[str],
) -> None:
    """One lost request for the progress ended the command, while the server continued."""
    server = Server()
    with responding(server.respond) as address:
        verify(SNAPSHOT, server=Node(address=address))
    assert "yes" in capsys.readouterr().out


def test_a_snapshot_is_awaited_although_its_status_was_not_reported(
    capsys: pytest.CaptureFixture[str],
) -> None:
    """One lost request for the status was reported as a failed snapshot."""
    server = Server()
    with responding(server.respond) as address:
        create(server=Node(address=address))
    assert server.dropped == 2
    assert capsys.readouterr().out == f"snapshot/{SNAPSHOT} created\n"
