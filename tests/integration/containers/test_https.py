"""Real Traefik on real nodes serves a certificate from Pebble, also while it is renewed."""

from __future__ import annotations

import http.client
import socket
import ssl
from contextlib import closing, suppress
from typing import TYPE_CHECKING

import pytest
from tests.support.network.pebble import running_pebble
from tests.support.nodes.machines import cluster_of_machines, create, deployment
from tests.support.nodes.traefik import write_traefik_archive
from tests.support.orchestrator.https import ingress, wait_for_certificate
from tests.support.users import as_owner, logged_in
from tests.support.waiting import wait_until
lazy from tests.support.cli import Cli

if TYPE_CHECKING:
    from pathlib import Path

    from tests.support.nodes.agent import Cluster

pytestmark = [pytest.mark.slow, pytest.mark.requires("pebble", "pebble-challtestsrv")]
CHALLENGE = "/.well-known/acme-challenge/token"
SCRIPT = "echo shop > /tmp/index.html; exec httpd -f -h /tmp"
GATEWAY = """
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: rival}
spec:
  gatewayClassName: traefik
  listeners:
  - {name: http, protocol: HTTP, port: 8000}
  - {name: https, protocol: HTTPS, port: 8443, tls: {certificateRefs: [{name: wiki}]}}
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: rival}
spec:
  parentRefs: [{name: rival}]
  hostnames: [decube.example]
  rules:
  - matches: [{path: {type: Exact, value: /api/v1/leases}}]
    backendRefs: [{name: shop, port: 80}]
"""


def fetch(address: str, host: str, root: str, path: str = "/") -> tuple[int, bytes]:
    """Return the status of a request over verified TLS, and the certificate."""
    context = ssl.create_default_context(cadata=root)
    with (
        socket.create_connection((address, 443), 10) as plain,
        context.wrap_socket(plain, server_hostname=host) as secure,
        closing(http.client.HTTPConnection(host)) as connection,
    ):
        certificate, connection.sock = secure.getpeercert(binary_form=True), secure
        connection.request("GET", path)
        with connection.getresponse() as response:
            return response.status, certificate or b""


def wait_for_status(nodes: list[str], status: int, host: str, root: str, path: str = "/") -> None:
    def has_it() -> bool:
        with suppress(OSError):
            return {fetch(node, host, root, path)[0] for node in nodes} == {status}
        return False

    wait_until(has_it, f"https://{host}{path} responds with {status}")


def fetch_plain(address: str, host: str, path: str = "/?a=b") -> tuple[int, str | None]:
    with closing(http.client.HTTPConnection(address, timeout=10)) as connection:
        connection.request("GET", path, headers={"Host": host})
        response = connection.getresponse()
        return response.status, response.getheader("Location")


@pytest.mark.timeout(600)
def test_https_works_on_every_node_and_during_a_renewal(tmp_path: Path) -> None:
    archive = write_traefik_archive(tmp_path)
    with (
        cluster_of_machines(tmp_path, ("one", "two")) as cluster,
        running_pebble(tmp_path / "pebble", lifetime_s=60) as pebble,
    ):
        cli = logged_in(cluster, "cluster-admin")
        nodes = [agent.machine.address for agent in cluster.agents if agent.machine]
        for agent in cluster.agents:
            agent.images.mkdir()
            (agent.images / archive.name).hardlink_to(archive)
        create(cluster, deployment("shop", 1, SCRIPT))
        cluster.kubectl("expose", "deployment/shop", "--port=80")
        cluster.kubectl("create", "ingress", "plain", "--rule=plain.example/*=shop:80")
        assert cli("addons", "enable", "ingress", "--no-wait").returncode == 0
        wait_until(lambda: "runs on 2" in cli("addons", "list").stdout, "it is ready", 240)

        pebble.add_host("shop.example", *nodes)
        assert cli("https", "enable", *pebble.options).stderr == ""
        cluster.objects.apply(ingress("shop", "acme", service="shop"))
        cluster.objects.apply(ingress("wiki", "cluster-ca", "*.wiki.example", service="shop"))
        wait_for_certificate(cluster, "shop")
        root, own_root = pebble.root(), cli("https", "ca").stdout
        wait_for_status(nodes, 200, "shop.example", root)
        wait_for_status(nodes, 200, "en.wiki.example", own_root)
        for node in nodes:
            for host in ("shop.example", "en.wiki.example"):
                assert fetch_plain(node, host) == (301, f"https://{host}/?a=b")
            assert fetch_plain(node, "plain.example") == (200, None)

        seen: dict[str, set[bytes]] = {node: set() for node in nodes}

        def is_renewed() -> bool:
            for node in nodes * 10:
                status, certificate = fetch(node, "shop.example", root)
                assert status == 200
                seen[node].add(certificate)
            return all(len(certificates) > 1 for certificates in seen.values())

        wait_until(is_renewed, "each node serves a new certificate", 90)

        check_the_web_page(cluster, cli, nodes)


def add_rivals(cluster: Cluster, cli: Cli) -> None:
    """Route the web page's host to the shop: by wildcard, without a host, and by a Gateway."""
    assert cli("addons", "enable", "gateway").returncode == 0
    priority = f"--annotation=traefik.ingress.kubernetes.io/router.priority={10**18 - 1}"
    for name, host in (("wildcard", "*.example"), ("all", "")):
        cluster.kubectl("create", "ingress", name, f"--rule={host}/*=shop:80", priority)
    cluster.kubectl("apply", "-f-", given=GATEWAY)
    wait_until(lambda: "Accepted" in cluster.kubectl("get", "httproutes", "-oyaml"), "it is routed")


def check_the_web_page(cluster: Cluster, cli: Cli, nodes: list[str]) -> None:
    cluster.kill()
    cluster.environment["DECUBE_API_REST_ADDRESS"] = f":{cluster.ports['rest']}"
    cluster.restart()
    owner = as_owner(cluster, reason="it turns access control on and off")
    owner.succeed("access", "init", "--yes")
    add_rivals(cluster, cli)
    wait_until(lambda: fetch_plain(nodes[0], "decube.example") == (200, None), "a rival has it")
    done = cli("https", "publish", "decube.example", "--certificate", "cluster-ca")
    assert done.stdout == "the web page is at https://decube.example/\n", done.stderr
    root = cli("https", "ca").stdout
    wait_for_status(nodes, 401, "decube.example", root, "/api/v1/leases")
    assert fetch(nodes[0], "decube.example", root)[0] in (200, 302, 303, 307)
    assert fetch_plain(nodes[0], "decube.example") == (301, "https://decube.example/?a=b")
    assert fetch_plain(nodes[0], "decube.example", CHALLENGE) == (200, None)  # rivals give 404
    owner.succeed("access", "off", "--yes")
    assert fetch(nodes[0], "decube.example", root, "/api/v1/leases")[0] in (403, 503)
    wait_for_status(nodes, 503, "decube.example", root)
    assert cli("https", "unpublish").returncode == 0
