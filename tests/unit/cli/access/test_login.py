"""The token that `decube login` reads."""

from __future__ import annotations

import io

import pytest
from tests.support.network.http_server import responding, send

from decube.cli.access.login import login
from decube.cli.options import Server
from decube.kit.errors import Unauthenticated


def test_a_token_on_standard_input_can_be_utf_16(monkeypatch: pytest.MonkeyPatch) -> None:
    """PowerShell writes such files. They ended with a traceback, unlike with --token-file."""
    typed = io.BytesIO("secret\r\n".encode("utf-16"))
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(typed, encoding="utf-8"))
    echo = b'{"error": {"code": "unauthenticated", "message": "%b"}}'
    with (
        responding(lambda call: send(call, echo % call.headers["Authorization"].encode())) as url,
        pytest.raises(Unauthenticated, match=r"^Bearer secret$"),
    ):
        login(server=Server(address=url))
