"""Commands on another machine than the server."""

from __future__ import annotations

import json
import socket
import threading
from typing import TYPE_CHECKING

import pytest
from tests.support.network.http_server import responding, send

from decube.cli.kubernetes.options import Cluster, Session
from decube.cli.main import run
from decube.cli.options import TIMEOUT_DEFAULT
from decube.client.kubernetes.kubeconfig_file import kubeconfig_of
from decube.kit.errors import Unavailable

if TYPE_CHECKING:
    from http.server import BaseHTTPRequestHandler
    from pathlib import Path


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


def test_the_timeout_also_limits_the_search_for_the_api(capsys: pytest.CaptureFixture[str]) -> None:
    has_given_up = threading.Event()

    def respond_late(request: BaseHTTPRequestHandler) -> None:
        if not has_given_up.wait(TIMEOUT_DEFAULT.seconds / 2):
            from_afar(request)

    with responding(respond_late) as address:
        run(["get", "pods", "--address", address, "--timeout", "100ms"])
        has_given_up.set()
    assert "did not respond in time" in capsys.readouterr().err


def test_a_write_is_not_repeated_after_its_connection_broke(tmp_path: Path) -> None:
    """A second DELETE would remove the pod that has replaced the first one."""
    writes = []

    def respond(request: BaseHTTPRequestHandler) -> None:
        request.close_connection = request.command != "GET"
        if request.command == "GET":
            request.wfile.write(b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\n{}")
        else:
            writes.append(request.command)

    async def work(session: Session) -> None:
        await session.api.call("GET", "/")
        await session.api.call("DELETE", "/")

    with responding(respond) as address, pytest.raises(Unavailable) as failed:  # noqa: PT012
        file = tmp_path / "kubeconfig"
        file.write_bytes(kubeconfig_of({"server": f"http://{address}"}, {}, user="ada"))
        Cluster(kubeconfig=file).run(work)
    assert writes == ["DELETE"]
    assert "may have executed" in str(failed.value.details)


def test_a_write_avoids_a_connection_that_was_closed_while_output_blocked(tmp_path: Path) -> None:
    """It failed, because the event loop had not yet seen the end of the idle connection."""
    is_blocked, is_closed = threading.Event(), threading.Event()

    def respond(request: BaseHTTPRequestHandler) -> None:
        request.wfile.write(b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\n{}")
        is_blocked.wait(30)
        request.connection.shutdown(socket.SHUT_WR)
        is_closed.set()

    async def work(session: Session) -> object:
        await session.api.call("GET", "/")
        is_blocked.set()
        is_closed.wait(30)
        return await session.api.call("DELETE", "/")

    with responding(respond) as address:
        file = tmp_path / "kubeconfig"
        file.write_bytes(kubeconfig_of({"server": f"http://{address}"}, {}, user="ada"))
        assert Cluster(kubeconfig=file).run(work) == {}
