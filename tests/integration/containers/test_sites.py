"""Real Traefik applies passwords, redirects and the add-on's options, also after an upgrade."""

from __future__ import annotations

import base64
import http.client
import json
import ssl
from contextlib import closing
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.network.pebble import ADDRESS
from tests.support.nodes.machines import cluster_of_machines, create, deployment
from tests.support.nodes.traefik import write_traefik_archive
from tests.support.orchestrator.https import ingress
from tests.support.users import logged_in
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from pathlib import Path

    from tests.support.cli import Cli
    from tests.support.nodes.agent import Cluster

pytestmark = pytest.mark.slow
PAGE = "/cgi-bin/page?a=b"
SCRIPT = """
mkdir /tmp/cgi-bin; cd /tmp/cgi-bin
printf '#!/bin/sh\\necho; echo "$HTTP_X_FORWARDED_PROTO $HTTP_X_FORWARDED_FOR"' > page
chmod +x page; exec httpd -f -h /tmp
"""
FORWARDED = {"X-Forwarded-For": "203.0.113.9", "X-Forwarded-Proto": "https"}


def fetch(node: str, url: str, headers: dict[str, str] | None = None) -> tuple[int, str]:
    """Return the status, with the target of a redirect or else the page."""
    scheme, _, host, path = url.split("/", 3)
    unverified = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    unverified.check_hostname, unverified.verify_mode = False, ssl.CERT_NONE
    secure = http.client.HTTPSConnection(node, timeout=5, context=unverified)
    connection = secure if scheme == "https:" else http.client.HTTPConnection(node, timeout=5)
    try:
        with closing(connection):
            connection.request("GET", f"/{path}", headers={"Host": host, **(headers or {})})
            response = connection.getresponse()
            return response.status, response.getheader("Location") or response.read().decode()
    except OSError:
        return 0, ""


def enable_as_earlier_release(cli: Cli, file: Path) -> None:
    """Install the add-on without the volume of passwords, which the leader must then add."""
    listed = json.loads(cli("addons", "enable", "ingress", "--dry-run", "-o", "json").stdout)
    for obj in listed["items"]:
        obj["metadata"].get("annotations", {}).pop("decube.io/addon-version", None)
    spec = listed["items"][-1]["spec"]["template"]["spec"]
    del spec["volumes"], spec["containers"][0]["volumeMounts"]
    listed["items"].reverse()
    file.write_text(json.dumps(listed))
    cli.succeed("apply", "-f", str(file))


def check_password(cluster: Cluster, node: str) -> None:
    def status(password: str) -> int:
        header = "Basic " + base64.b64encode(f"ann:{password}".encode()).decode()
        return fetch(node, f"https://admin.example{PAGE}", {"Authorization": header})[0]

    def is_asked() -> bool:
        assert (seen := status("wrong")) != 200  # noqa: RUF018
        return seen == 401

    admin = ingress("admin", "cluster-ca", service="shop")
    admin["metadata"]["annotations"]["decube.io/password-secret"] = "users"
    cluster.objects.apply(admin)
    wait_until(lambda: fetch(node, f"http://admin.example{PAGE}")[0] == 301, "it is loaded")
    assert status("wrong") == 404
    assert "it does not exist" in " ".join(
        logged_in(cluster, "edit")("why", "ingress/admin").stdout.split()
    )
    secret: dict[str, Any] = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "users"}}
    cluster.objects.apply(secret | {"stringData": {"username": "ann", "password": "first"}})
    wait_until(is_asked, "it asks for the password")
    assert status("first") == 200
    # `htpasswd -nbm ann second`
    cluster.objects.apply(
        secret | {"stringData": {"users": "ann:$apr1$saltsalt$7pPiVxbld2thPLJMPpRcY1"}}
    )
    wait_until(lambda: is_asked() and status("second") == 200, "the new password works")
    assert status("first") == 401


@pytest.mark.timeout(600)
def test_a_site_has_its_password_its_redirect_and_its_clients_address(tmp_path: Path) -> None:
    archive = write_traefik_archive(tmp_path)
    with cluster_of_machines(tmp_path, ("one",)) as cluster:
        cli, (agent,) = logged_in(cluster, "cluster-admin"), cluster.agents
        assert agent.machine
        node = agent.machine.address
        agent.images.mkdir()
        (agent.images / archive.name).hardlink_to(archive)
        create(cluster, deployment("shop", 1, SCRIPT))
        cluster.kubectl("expose", "deployment/shop", "--port=80")
        enable_as_earlier_release(cli, tmp_path / "earlier.json")
        shop = ingress("shop", "cluster-ca", "shop.example", "www.shop.example", service="shop")
        shop["metadata"]["annotations"]["decube.io/redirect-to"] = "shop.example"
        cluster.objects.apply(shop)

        moved, direct = (301, f"https://shop.example{PAGE}"), (200, f"https {ADDRESS}\n")
        wait_until(lambda: fetch(node, f"http://www.shop.example{PAGE}") == moved, "it moves", 240)
        assert fetch(node, f"https://www.shop.example{PAGE}") == moved
        wait_until(lambda: fetch(node, moved[1], FORWARDED) == direct, "it is served")
        assert fetch(node, f"http://shop.example{PAGE}", FORWARDED) == moved
        check_password(cluster, node)

        cluster.objects.apply(ingress("public", "acme", service="shop"))
        cli.succeed("https", "enable", "--agree-tos", f"--directory=https://{ADDRESS}:1/closed")
        challenge = "https://public.example/.well-known/acme-challenge/token"
        wait_until(lambda: fetch(node, challenge)[1].startswith("token."), "TLS has challenges")

        cli.succeed("addons", "enable", "ingress", f"--trusted-proxy={ADDRESS}")
        proxied = (200, f"https 203.0.113.9, {ADDRESS}\n")
        url = f"http://shop.example{PAGE}"
        wait_until(lambda: fetch(node, url, FORWARDED) == proxied, "the proxy is believed")
        assert fetch(node, url) == moved
