"""Traefik follows the routes that its etcd provider watches in the store."""

from __future__ import annotations

import urllib.error
import urllib.request
from typing import TYPE_CHECKING

import pytest
import yaml
from tests.support.network.http_server import responding, send
from tests.support.node import ServerProcess
from tests.support.tools import require
from tests.support.waiting import wait_until
from tools.ports import free_port

if TYPE_CHECKING:
    from pathlib import Path

    from tests.support.etcd.secured_port import SecuredPort

pytestmark = pytest.mark.slow


def test_routes_follow_the_keys(
    port: SecuredPort, tmp_path: Path, servers: list[ServerProcess]
) -> None:
    password = port.add_user("traefik", "traefik")
    web, health = (f"127.0.0.1:{free_port()}" for _ in range(2))
    configuration = {
        "global": {"checkNewVersion": False, "sendAnonymousUsage": False},
        "entryPoints": {"web": {"address": web}, "health": {"address": health}},
        "ping": {"entryPoint": "health"},
        "providers": {
            "providersThrottleDuration": "100ms",
            "etcd": {
                "endpoints": [port.address],
                "username": "traefik",
                "password": password,
                "tls": {"ca": str(port.ca_file)},
            },
        },
    }
    file = tmp_path / "traefik.yml"
    file.write_text(yaml.safe_dump(configuration))
    traefik = ServerProcess(
        [str(require("traefik")), f"--configfile={file}"],
        f"http://{health}/ping",
        tmp_path / "traefik.log",
    )
    servers.append(traefik)

    def put(name: str, value: str) -> None:
        port.etcdctl("put", f"traefik/http/{name}", value)

    def fetch() -> bytes:
        try:
            with urllib.request.urlopen(f"http://{web}/", timeout=5) as response:
                return bytes(response.read())
        except urllib.error.HTTPError as error:
            return str(error.code).encode()

    with (
        responding(lambda request: send(request, b"first")) as first,
        responding(lambda request: send(request, b"second")) as second,
    ):
        put("routers/all/rule", "PathPrefix(`/`)")
        put("routers/all/service", "web")
        put("services/web/loadBalancer/servers/0/url", f"http://{first}")
        traefik.ensure_started()
        wait_until(lambda: fetch() == b"first", "the routes are read")
        port.restart()
        put("services/web/loadBalancer/servers/0/url", f"http://{second}")
        wait_until(lambda: fetch() == b"second", "the service has another address")
        port.etcdctl("del", "traefik/http/routers/", "--prefix")
        wait_until(lambda: fetch() == b"404", "there is no route")
