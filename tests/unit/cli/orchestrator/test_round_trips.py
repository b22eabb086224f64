"""Commands took one or two round trips per object. A barrier shows that requests overlap."""

from __future__ import annotations

import json
from contextlib import suppress
from threading import Barrier, BrokenBarrierError
from typing import TYPE_CHECKING

import pytest
from tests.support.network.http_server import responding, send

from decube.cli.main import run
from decube.client.kubernetes.kubeconfig_file import kubeconfig_of

if TYPE_CHECKING:
    from http.server import BaseHTTPRequestHandler
    from pathlib import Path

PODS = {"resource": "pods", "responseKind": {"kind": "Pod"}, "scope": "Namespaced"}
RESPONSES = {
    "api": {"items": [{"metadata": {}, "versions": [{"version": "v1", "resources": [PODS]}]}]},
    "apis": {"items": []},
    "events": {"kind": "Table", "metadata": {}, "columnDefinitions": [], "rows": []},
}


def pod(name: str) -> object:
    return {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}}


def check(directory: Path, command: str, together: tuple[str, ...] = ()) -> list[str]:
    """Run a command, two of whose requests wait for each other, and return all requests."""
    barrier, requests = Barrier(2, timeout=10), []
    responses = {**RESPONSES, "pods": {"metadata": {}, "items": [pod("a"), pod("b")]}}

    def respond(request: BaseHTTPRequestHandler) -> None:
        request.rfile.read(int(request.headers["content-length"]))
        name = request.path.partition("?")[0].rpartition("/")[2]
        requests.append(line := f"{request.command} {name}")
        if line in together:
            with suppress(BrokenBarrierError):
                barrier.wait()
        body = json.dumps(responses.get(name, pod(name))).encode()
        send(request, body, headers={"connection": "close"})

    file, kubeconfig = directory / "pods.yaml", directory / "kubeconfig"
    file.write_text("\n---\n".join(json.dumps(pod(name)) for name in "ab"))
    with responding(respond) as address:
        kubeconfig.write_bytes(kubeconfig_of({"server": f"http://{address}"}, {}, user="ada"))
        assert run([*command.format(file).split(), "-o", "name", f"--kubeconfig={kubeconfig}"]) == 0
    assert set(together) <= set(requests)
    assert not barrier.broken
    return requests


@pytest.mark.parametrize(
    ("command", "together"),
    [
        ("get pods a b", ("GET a", "GET b")),
        ("describe pods", ("GET events",)),
        ("diff -f {}", ("PATCH a", "PATCH b")),
        ("apply -f {}", ("PATCH a", "GET b")),
    ],
)
def test_requests_overlap(tmp_path: Path, command: str, together: tuple[str, ...]) -> None:
    check(tmp_path, command, together)


def test_wait_does_not_read_listed_objects_again(tmp_path: Path) -> None:
    assert check(tmp_path, "wait pods --for create").count("GET pods") == 1
