"""An executor warns once when its token leaves the machine without TLS."""

from __future__ import annotations

import socket
from functools import partial
from typing import TYPE_CHECKING

import pytest
from structlog.testing import capture_logs
from tests.support.network.http_server import responding, send

from decube.client.signed_token import SignedToken
from decube.jobs.executor.options import ExecutorOptions
from decube.jobs.executor.servers import ServerTracker

if TYPE_CHECKING:
    from pathlib import Path

TOKEN = "secret"  # noqa: S105 - of a fake server
SIGNED = b'{"token": "signed", "info": {"expires_in_seconds": 3600}}'


@pytest.mark.parametrize(("host", "count"), [("other.test", 1), ("127.0.0.1", 0)])
def test_a_token_for_another_machine_gets_one_warning(
    host: str, count: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Only commands warned."""
    connect = socket.create_connection
    monkeypatch.setattr(
        socket, "create_connection", lambda to, *rest: connect(("127.0.0.1", to[1]), *rest)
    )
    with responding(partial(send, body=SIGNED)) as address, capture_logs() as logs:
        options = ExecutorOptions(server=address.replace("127.0.0.1", host), token=TOKEN)
        servers = ServerTracker(options, tmp_path)
        for _ in range(2):
            assert SignedToken(servers.connect).get() == "signed"
    assert sum("without encryption" in entry["event"] for entry in logs) == count
