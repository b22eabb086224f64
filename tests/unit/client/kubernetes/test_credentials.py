"""Each kind of a kubeconfig's credentials reaches the server as it does with kubectl."""

from __future__ import annotations

import asyncio
import json
import ssl
import sys
from contextlib import closing
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.access.certificates import TestCa
from tests.support.network.http_server import responding, send
from tests.support.network.proxies import tunnel_proxy

from decube.client.destination import Destination
from decube.client.http_connection import connect
from decube.client.kubernetes import exec_plugin
from decube.client.kubernetes.client import KubernetesClient
from decube.client.kubernetes.credentials import TokenFile
from decube.client.kubernetes.kubeconfig import load_client_config
from decube.kit.clock import ManualClock
from decube.kit.crypto.trust import client_context
from decube.kit.errors import Unavailable
from decube.kit.net.proxies import parse_proxy

if TYPE_CHECKING:
    from collections.abc import Iterator
    from http.server import BaseHTTPRequestHandler
    from pathlib import Path

VERSION = "client.authentication.k8s.io/v1"


class Cluster:
    """A server that responds with the headers of a request, and its client's certificate."""

    def __init__(self, directory: Path) -> None:
        self.directory, self.ca, self.address = directory, TestCa(directory), ""
        self.rejected: set[str | None] = {"Bearer revoked"}

    def respond(self, request: BaseHTTPRequestHandler) -> None:
        headers = [[name, value] for name, value in request.headers.items()]
        body = {"headers": headers, "certificate": request.connection.getpeercert()}
        status = 401 if request.headers["authorization"] in self.rejected else 200
        send(request, json.dumps(body).encode(), status)

    def client(self, **user: object) -> closing[KubernetesClient]:
        cluster = {
            "server": f"https://{self.address}",
            "certificate-authority": str(self.ca.ca_file),
            "extensions": [{"name": "client.authentication.k8s.io/exec", "extension": {"a": 1}}],
        }
        config = {
            "clusters": [{"name": "c", "cluster": cluster}],
            "users": [{"name": "u", "user": user}],
            "contexts": [{"name": "x", "context": {"cluster": "c", "user": "u"}}],
        }
        (file := self.directory / "config").write_text(json.dumps(config))
        return closing(KubernetesClient(load_client_config(file, "x", purpose="executor")))

    def plugin(self, *statuses: dict[str, str], **fields: object) -> dict[str, object]:
        """Return a plugin that prints the statuses in turn, and records what it was given."""
        (program := self.directory / "plugin").write_text(
            '#!/bin/sh\ncd "$1"; printf "%s\\n" "$KUBERNETES_EXEC_INFO" >> runs\n'
            'sed -n "$(wc -l < runs)p" "$FILE"\n'
        )
        program.chmod(0o700)
        lines = (json.dumps({"apiVersion": VERSION, "status": status}) for status in statuses)
        (self.directory / "statuses").write_text("\n".join(lines))
        given = {"args": [str(self.directory)], "env": [{"name": "FILE", "value": "statuses"}]}
        return {"apiVersion": VERSION, "command": "./plugin", **given, **fields}

    def runs(self) -> list[Any]:
        return [json.loads(line) for line in (self.directory / "runs").read_text().splitlines()]


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Cluster]:
    cluster, tls = Cluster(tmp_path), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    pair = cluster.ca.issue("server")
    tls.load_cert_chain(pair.cert_file, pair.key_file)
    tls.load_verify_locations(cluster.ca.ca_file)
    tls.verify_mode = ssl.CERT_OPTIONAL
    with responding(cluster.respond, tls) as cluster.address:
        yield cluster


async def authorization(client: KubernetesClient) -> str:
    return str(dict((await client.call("GET", "/"))["headers"]).get("authorization", ""))


@pytest.mark.parametrize(
    ("user", "expected"),
    [
        ({"token": "t\n"}, "Bearer t"),
        ({"token": "t", "tokenFile": "absent"}, "Bearer t"),
        ({"token": "t", "exec": {"command": "absent"}}, "Bearer t"),
        ({"username": "ada", "password": "pass"}, "Basic YWRhOnBhc3M="),
        ({"auth-provider": {"name": "oidc", "config": {"id-token": "t"}}}, "Bearer t"),
        ({}, ""),
    ],
)
async def test_fixed_credentials_are_sent(
    cluster: Cluster, user: dict[str, object], expected: str
) -> None:
    with cluster.client(**user) as client:
        assert await authorization(client) == expected


async def test_impersonation_is_sent(cluster: Cluster) -> None:
    """An executor ignored it, and acted with all rights of the credentials."""
    user = {"as": "ann", "as-uid": "7", "as-groups": ["a", "b"], "as-user-extra": {"x/y": ["z"]}}
    with cluster.client(**user) as client:
        headers = (await client.call("GET", "/"))["headers"]
    assert [f"{name[12:]}={value}" for name, value in headers if "impersonate" in name] == (
        ["user=ann", "uid=7", "group=a", "group=b", "extra-x%2Fy=z"]
    )


async def test_a_token_file_is_read_again_after_a_minute(tmp_path: Path) -> None:
    clock, file = ManualClock(), tmp_path / "token"
    file.write_text("first")
    source = TokenFile(file, "inline", clock)
    file.write_text("second")
    assert await source.authorization() == "Bearer first"
    await clock.advance(60)
    assert await source.authorization() == "Bearer second"


async def test_the_inline_token_replaces_a_rejected_one_of_a_file(cluster: Cluster) -> None:
    (cluster.directory / "token").write_text("revoked")
    with cluster.client(token="t", tokenFile="token") as client:  # noqa: S106 - no secret
        assert await authorization(client) == "Bearer t"


@pytest.mark.parametrize("expiry", ["", "0001-01-01T00:00:00Z", "9999-12-31T23:59:59-01:00"])
async def test_an_executor_takes_any_token_of_its_plugin(cluster: Cluster, expiry: str) -> None:
    """As earlier releases did: despite a password, the lack of a terminal, and an invalid time."""
    plugin = cluster.plugin({"token": "t", "expirationTimestamp": expiry}, interactiveMode="Always")
    with cluster.client(exec=plugin, username="ada") as client:
        assert await authorization(client) == "Bearer t"


async def test_a_plugin_runs_only_if_the_certificate_is_not_enough(cluster: Cluster) -> None:
    pair = cluster.ca.issue("ann")
    user = {"client-certificate": str(pair.cert_file), "client-key": str(pair.key_file)}
    with cluster.client(exec=cluster.plugin({"token": "t"}), **user) as client:
        assert await authorization(client) == ""
        cluster.rejected.add(None)
        assert await authorization(client) == "Bearer t"


async def test_a_proxy_that_refuses_may_be_bypassed(cluster: Cluster) -> None:
    """A command with a kubeconfig has to work in a shell whose proxy leads only to the internet."""
    host, _, port = cluster.address.partition(":")
    tls = client_context(ca_file=cluster.ca.ca_file)
    async with tunnel_proxy("http", cluster.address) as (at, asked):
        to = Destination(cluster.address, host, int(port), "", tls, None, proxy=parse_proxy(at))
        with pytest.raises(OSError, match="status 407"):
            await connect(to)
        with closing(await connect(to._replace(may_bypass_proxy=True))) as direct:
            assert direct.transport.get_extra_info("peername") == (host, int(port))
    assert len(asked) == 2


async def test_a_plugin_runs_again_only_for_an_expired_or_rejected_token(cluster: Cluster) -> None:
    expired = {"token": "short", "expirationTimestamp": "2020-01-01T00:00:00Z"}
    plugin = cluster.plugin(expired, {"token": "revoked"}, {"token": "lasting"})
    with cluster.client(exec=plugin) as client:
        assert await authorization(client) == "Bearer short"
        headers = await asyncio.gather(*(authorization(client) for _ in range(3)))
    assert (set(headers), len(cluster.runs())) == ({"Bearer lasting"}, 3)


async def test_a_plugin_gets_the_cluster_and_may_return_a_certificate(cluster: Cluster) -> None:
    pair = cluster.ca.issue("ann")
    status = {
        "clientCertificateData": pair.cert_file.read_text(),
        "clientKeyData": pair.key_file.read_text(),
    }
    with cluster.client(exec=cluster.plugin(status, provideClusterInfo=True)) as client:
        assert [["commonName", "ann"]] in (await client.call("GET", "/"))["certificate"]["subject"]
    (request,) = cluster.runs()
    assert (request["apiVersion"], request["spec"]["interactive"]) == (VERSION, False)
    assert request["spec"]["cluster"]["server"] == f"https://{cluster.address}"
    assert request["spec"]["cluster"]["config"] == {"a": 1}


@pytest.mark.parametrize(
    ("program", "reason"),
    [
        ("import sys; sys.exit('sign in first')", "exit code 1: sign in first"),
        ("print('hunter: [')", "did not print an ExecCredential with a valid status$"),
        ("print('status: {}')", "neither a token nor a certificate"),
        ("import signal; signal.pause()", "has not ended within"),
    ],
)
async def test_a_failure_of_a_plugin_is_named(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch, program: str, reason: str
) -> None:
    if "pause" in program:
        monkeypatch.setattr(exec_plugin, "UNATTENDED_S_MAX", 0.1)
    plugin = {"apiVersion": VERSION, "command": sys.executable, "args": ["-Sc", program]}
    with cluster.client(exec=plugin) as client, pytest.raises(Unavailable, match=reason):
        await client.call("GET", "/")


async def test_a_missing_plugin_gives_its_install_hint(cluster: Cluster) -> None:
    plugin = {"apiVersion": VERSION, "command": "./absent", "installHint": "install\n  it"}
    with cluster.client(exec=plugin) as client, pytest.raises(Unavailable) as raised:
        await client.call("GET", "/")
    assert raised.value.details == {"hint": "install it"}
