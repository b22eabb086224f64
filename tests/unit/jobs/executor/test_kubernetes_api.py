"""The executor reaches a cluster with rotated tokens, exec plugins and through a proxy."""
# ruff: noqa: S105, S106 - the tokens of a test server

from __future__ import annotations

import asyncio
import json
import os
import ssl
import sys
from contextlib import suppress
from typing import TYPE_CHECKING

import pytest
from tests.support.access.certificates import TestCa
from tests.support.network.http_server import responding, send
from tests.support.network.proxies import tunnel_proxy

from decube.jobs.executor.runtimes.kubernetes import KubernetesBackend, KubernetesSettings
from decube.jobs.executor.runtimes.kubernetes_api import NamespaceClient, PodLogFollower
from decube.kit.errors import Denied, Unavailable
from decube.kit.http.messages import encode_response_head, read_request_head

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path


class Network:
    """An API server with TLS that accepts one token."""

    def __init__(self, directory: Path) -> None:
        self.token = "first"
        self.port = 0
        self.cluster_fields: dict[str, str] = {}
        self.directory = directory
        self.ca = TestCa(directory)

    def cluster(self, server: str = "", **user: object) -> NamespaceClient:
        """Return a client with a kubeconfig that has this user."""
        server = server or f"https://127.0.0.1:{self.port}"
        cluster = {"server": server, "certificate-authority": str(self.ca.ca_file)}
        config = {
            "clusters": [{"name": "test", "cluster": cluster | self.cluster_fields}],
            "users": [{"name": "test", "user": user}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
            "current-context": "test",
        }
        (self.directory / "config").write_text(json.dumps(config))
        return NamespaceClient(str(self.directory / "config"), "", "default")

    async def serve_api(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Respond with the target of the request."""
        with suppress(OSError, EOFError):
            target, headers = await read_request_head(reader)
            status = 200 if dict(headers).get("authorization") == f"Bearer {self.token}" else 401
            body = json.dumps({"message": target}).encode()
            framing = [("content-length", str(len(body))), ("connection", "close")]
            writer.write(encode_response_head(status, framing) + body)
        writer.close()


@pytest.fixture
async def network(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Network]:
    for name in [name for name in os.environ if name.lower().endswith("_proxy")]:
        monkeypatch.delenv(name)
    network = Network(tmp_path)
    pair = network.ca.issue("server", "127.0.0.1", "cluster.test")
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(pair.cert_file, pair.key_file)
    async with await asyncio.start_server(network.serve_api, "127.0.0.1", 0, ssl=tls) as api:
        network.port = api.sockets[0].getsockname()[1]
        yield network
    if handlers := {task for task in asyncio.all_tasks() if "serve_" in repr(task.get_coro())}:
        await asyncio.wait(handlers, timeout=30)


async def test_a_rotated_token_is_read_after_a_401(network: Network) -> None:
    file = network.directory / "token"
    file.write_text("first")
    cluster = network.cluster(tokenFile=str(file))
    assert await cluster.request("GET", "/a", limit="1") == {"message": "/a?limit=1"}
    network.token = "second"
    with pytest.raises(Denied):
        await cluster.request("GET", "/a")
    network.token = "third"
    file.write_text("third")
    async with cluster.stream("/log") as chunks:
        assert b"".join([chunk async for chunk in chunks]) == b'{"message": "/log"}'


async def test_an_exec_plugin_supplies_the_token(network: Network) -> None:
    program = """print('{"status": {"token": "first"}}')"""
    version = "client.authentication.k8s.io/v1beta1"
    plugin = {"apiVersion": version, "command": sys.executable, "args": ["-c", program]}
    assert await network.cluster(exec=plugin).request("GET", "/a") == {"message": "/a"}


@pytest.mark.parametrize("variable", ["HTTPS_PROXY", "all_proxy"])
async def test_the_proxy_variables_apply_except_to_loopback(
    network: Network, monkeypatch: pytest.MonkeyPatch, variable: str
) -> None:
    async with tunnel_proxy("http", f"127.0.0.1:{network.port}") as (proxy, asked):
        monkeypatch.setenv(variable, f"ada:pass@{proxy}")
        for server in ("https://cluster.test", ""):
            assert await network.cluster(server, token="first").request("GET", "/a")
        assert asked == [("cluster.test:443", "Basic YWRhOnBhc3M=")]
        monkeypatch.setenv(variable, proxy)
        with pytest.raises(Unavailable, match="the proxy responded with status 407"):
            await network.cluster("https://cluster.test", token="first").request("GET", "/a")


@pytest.mark.parametrize("scheme", ["http", "socks5"])
async def test_the_proxy_and_server_name_of_a_cluster_apply(network: Network, scheme: str) -> None:
    """Both were ignored."""
    async with tunnel_proxy(scheme, f"127.0.0.1:{network.port}") as (proxy, asked):
        network.cluster_fields["proxy-url"] = f"{scheme}://ada:pass@{proxy}"
        network.cluster_fields["tls-server-name"] = "cluster.test"
        assert await network.cluster("https://other.test", token="first").request("GET", "/a")
    assert [target for target, _ in asked] == ["other.test:443"]


async def test_a_token_does_not_leave_the_machine_without_tls(network: Network) -> None:
    """It was sent in clear text, also to a proxy."""
    async with await asyncio.start_server(network.serve_api, "127.0.0.1", 0) as plain:
        local = f"http://127.0.0.1:{plain.sockets[0].getsockname()[1]}"
        assert await network.cluster(local, token="first").request("GET", "/a")
        network.cluster_fields["proxy-url"] = local
        for server in ("http://cluster.example", local):
            with pytest.raises(Denied):
                await network.cluster(server, token="first").request("GET", "/a")


async def test_a_log_resumes_between_lines_with_the_same_timestamp(network: Network) -> None:
    """The later ones were dropped."""
    lines = [b"2026-01-01T00:00:00.000000000Z a\n"]
    with responding(lambda request: send(request, b"".join(lines))) as address:
        cluster = network.cluster(f"http://{address}", token="first")
        log = PodLogFollower(cluster, "/pod", "main")
        assert [data async for data in log.read()] == [b"a\n"]
        lines.append(b"2026-01-01T00:00:00.000000000Z b\n")
        assert [data async for data in log.read()] == [b"b\n"]


async def test_a_run_ends_with_its_own_container(network: Network) -> None:
    """It had the exit code of an injected container whose name sorts first."""
    statuses = [
        {"name": name, "state": {"terminated": {"exitCode": code}}}
        for name, code in (("istio-proxy", 0), ("job", 3))
    ]
    pods = {"items": [{"metadata": {"name": "a"}, "status": {"containerStatuses": statuses}}]}
    with responding(
        lambda request: send(request, b"" if "/log" in request.path else json.dumps(pods).encode())
    ) as address:
        network.cluster(f"http://{address}", token="first")
        settings = KubernetesSettings(
            kubeconfig=str(network.directory / "config"),
            context="",
            namespace="default",
            service_account="",
            annotations={},
        )
        job = KubernetesBackend(settings, "a").create(
            {"id": "a", "environment": {}}, network.directory
        )
        assert [data async for data in job.output()] == []
        assert await job.result() == (3, "")
