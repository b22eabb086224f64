"""Downloads of snapshots from a slow server."""

from __future__ import annotations

import threading
from typing import TYPE_CHECKING

from tests.support.network.http_server import responding, send

from decube.cli.options import Server
from decube.cli.snapshots.archive import download
from decube.kit.durations import Duration

if TYPE_CHECKING:
    from http.server import BaseHTTPRequestHandler
    from pathlib import Path

SNAPSHOT = "snap-20260131T120000000Z-1f2e3d4c"
TIMEOUT_S = 0.1


def respond_late(request: BaseHTTPRequestHandler) -> None:
    """Respond later than the client's timeout."""
    threading.Event().wait(3 * TIMEOUT_S)
    send(request, b"{}" if request.path.endswith("/status") else b"an archive")


def test_a_download_waits_longer_than_the_timeout_of_other_requests(tmp_path: Path) -> None:
    target = tmp_path / "archive.tar"
    with responding(respond_late) as address:
        node = Server(address=address, timeout=Duration.of_seconds(TIMEOUT_S))
        download(SNAPSHOT, target, server=node)
    assert target.read_bytes() == b"an archive"
