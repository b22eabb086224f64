"""A command warns once when its token leaves the machine without TLS."""

from __future__ import annotations

import socket
from functools import partial
from typing import TYPE_CHECKING

import pytest
from tests.support.cli import InnerCli
from tests.support.network.http_server import responding, send

from decube.cli.server_selection import warn_about_unencrypted_token

if TYPE_CHECKING:
    from pathlib import Path

RESPONSE = (
    b'{"user": "ada", "method": "token", "is_on": true, "allowed": true, "metadata": {}, '
    b'"keys": [], "revision": 1, "continue": ""}'
)
ROLE = "apiVersion: rbac.authorization.k8s.io/v1\nkind: Role\nmetadata: {name: a}\n"


@pytest.mark.parametrize(
    ("typed", "hosts", "token", "count"),
    [
        ("access can-i get pods", "other.test", "secret", 1),
        ("access apply -f -", "other.test", "secret", 1),
        ("kv get a", "other.test", "secret", 1),
        ("login --token secret", "other.test", "", 1),
        ("access can-i get pods", "other.test", "", 0),
        ("access can-i get pods", "127.0.0.1", "secret", 0),
        ("access can-i get pods", "localhost other.test", "secret", 0),
        ("access can-i get pods", "127.0.0.2 other.test", "secret", 1),
    ],
)
def test_a_token_for_another_machine_gets_one_warning(
    typed: str, hosts: str, token: str, count: int, tmp_path: Path
) -> None:
    """Only `decube login` warned, so a token from a variable or a file travelled unnoticed."""
    warn_about_unencrypted_token.cache_clear()
    connect = socket.create_connection

    def connect_locally(address: tuple[str, int], *rest: object) -> socket.socket:
        if address[0] == "127.0.0.2":
            raise ConnectionRefusedError
        return connect(("127.0.0.1", address[1]), *rest)

    cli = InnerCli({"DECUBE_TOKEN": token, "XDG_CONFIG_HOME": str(tmp_path), "KUBECONFIG": ""})
    with responding(partial(send, body=RESPONSE)) as address, pytest.MonkeyPatch.context() as patch:
        patch.setattr(socket, "create_connection", connect_locally)
        urls = ",".join(f"http://{address.replace('127.0.0.1', host)}" for host in hosts.split())
        done = cli(*typed.split(), "--address", urls, typed=ROLE + "---\n" + ROLE)
    assert done.stderr.count("the token travels without encryption") == count, done.stderr
