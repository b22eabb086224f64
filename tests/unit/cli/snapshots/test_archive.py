"""Downloads of snapshots from a slow server."""

from __future__ import annotations

import threading
from typing import TYPE_CHECKING

import pytest
from tests.support.network.http_server import responding, send
from tests.support.waiting import WAIT_S_MAX

from decube.cli.options import Server
from decube.cli.snapshots.archive import download
from decube.kit.durations import Duration
from decube.kit.errors import Unavailable

if TYPE_CHECKING:
    from http.server import BaseHTTPRequestHandler
    from pathlib import Path

SNAPSHOT = "snap-20260131T120000000Z-1f2e3d4c"


def test_a_download_waits_longer_than_the_default_timeout(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A slow location delays the status of a snapshot too, not only its archive."""
    default = Duration.of_seconds(0.05)
    monkeypatch.setattr("decube.cli.snapshots.archive.TIMEOUT_DEFAULT", default)

    def respond_late(request: BaseHTTPRequestHandler) -> None:
        threading.Event().wait(3 * default.seconds)
        send(request, b"{}" if request.path.endswith("/status") else b"an archive")

    with responding(respond_late) as address:
        download(SNAPSHOT, tmp_path / "a.tar", server=Server(address=address, timeout=default))
    assert (tmp_path / "a.tar").read_bytes() == b"an archive"


@pytest.mark.parametrize("frozen_route", ["/status", "/archive"])
def test_a_download_from_a_frozen_server_ends_after_the_given_timeout(
    tmp_path: Path, frozen_route: str
) -> None:
    """It waited for five minutes, whatever `--timeout` said."""
    has_ended = threading.Event()

    def respond(request: BaseHTTPRequestHandler) -> None:
        if not (request.path.endswith(frozen_route) and has_ended.wait(WAIT_S_MAX)):
            send(request, b"{}")

    with responding(respond) as address:
        server = Server(address=address, timeout=Duration.of_seconds(0.2))
        with pytest.raises(Unavailable, match="did not respond in time"):
            download(SNAPSHOT, tmp_path / "archive.tar", server=server)
        has_ended.set()
