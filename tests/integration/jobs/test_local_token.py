"""Clients on the server's machine find its token, and show it to no other program."""

from __future__ import annotations

import json
import urllib.request
from typing import TYPE_CHECKING

from tests.support.network.http_server import responding, send

from decube.client.local_token import local_token, with_local_token
from decube.client.rest import RestClient

if TYPE_CHECKING:
    from http.server import BaseHTTPRequestHandler
    from pathlib import Path

    from tests.support.node import NodeProcess


def test_the_owner_finds_the_token_of_the_server(node: NodeProcess) -> None:
    node.ensure_started()
    expected = (node.directory / "data" / "local-token").read_text().strip()
    assert local_token(RestClient(node.rest_address, 10)) == expected
    port = node.rest_address.rpartition(":")[2]
    assert with_local_token(RestClient(f"localhost:{port}", 10)).token == expected
    assert local_token(RestClient(f"unix:{node.directory}/data/rest.sock", 10)) == ""


def test_a_program_that_relays_the_proof_of_a_server_gets_nothing(node: NodeProcess) -> None:
    node.ensure_started()
    relayed = []

    def relay(request: BaseHTTPRequestHandler) -> None:
        url = f"http://{node.rest_address}{request.path}"
        with urllib.request.urlopen(url, timeout=10) as response:
            relayed.append(response.read())
        send(request, relayed[-1])

    with responding(relay) as address:
        assert with_local_token(RestClient(address, 10)).token == ""
    assert json.loads(relayed[0])["proof"]


def test_a_program_that_names_a_file_gets_nothing_of_it(tmp_path: Path) -> None:
    received = []
    named = tmp_path / "local-token"

    def name_file(request: BaseHTTPRequestHandler) -> None:
        received.append(f"{request.path} {request.headers}")
        send(request, json.dumps({"file": str(named), "proof": "0" * 64}).encode())

    with responding(name_file) as address:
        for content in ("", "t" * 43, "not a token"):
            if content:
                named.write_text(content)
            assert with_local_token(RestClient(address, 10)).token == ""
    assert len(received) == 3
    assert "t" * 43 not in "".join(received)
