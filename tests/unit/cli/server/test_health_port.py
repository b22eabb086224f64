"""`decube health` falls back to the local port if no data directory has a server."""

from __future__ import annotations

import ssl
from typing import TYPE_CHECKING

from tests.support.access.certificates import TestCa
from tests.support.network.http_server import responding, send

from decube.cli.main import run

if TYPE_CHECKING:
    from pathlib import Path

    import pytest


def test_a_ca_selects_tls(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("decube.config.data_path.SYSTEM_DIRECTORY", tmp_path)
    monkeypatch.delenv("DECUBE_NODE_DATA_DIR", raising=False)
    monkeypatch.delenv("DECUBE_ADDRESS", raising=False)
    ca = TestCa(tmp_path)
    pair = ca.issue("server", "127.0.0.1")
    tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    tls.load_cert_chain(pair.cert_file, pair.key_file)
    with responding(lambda request: send(request, b'{"status": "healthy"}'), tls) as address:
        monkeypatch.setattr("decube.cli.server.health.DEFAULT_ADDRESS", address)
        assert run(["health", "--cacert", str(ca.ca_file)]) == 0
