"""Commands on another machine than the server."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

import pytest
from tests.support.network.http_server import responding, send

from decube.cli.main import run

if TYPE_CHECKING:
    from http.server import BaseHTTPRequestHandler


def from_afar(request: BaseHTTPRequestHandler) -> None:
    details = {"address": "10.0.0.1:6443", "certificate_authority": "", "kubeconfig": ""}
    send(request, json.dumps(details).encode(), headers={"content-type": "application/json"})


@pytest.mark.parametrize("typed", ["get pods", "kubeconfig", "nodes token create"])
def test_a_user_without_a_token_is_asked_to_log_in(
    typed: str, capsys: pytest.CaptureFixture[str]
) -> None:
    """The hint was to copy the kubeconfig of the administrator."""
    with responding(from_afar) as address:
        assert run([*typed.split(), "--address", address]) == 10
    assert "decube login" in capsys.readouterr().err
