"""The add-on `ingress` runs Traefik, which passes real traffic to pods."""

from __future__ import annotations

import http.client
import json
import ssl
from contextlib import closing
from typing import TYPE_CHECKING

import pytest
from tests.support.nodes.machines import cluster_of_machines, create, deployment
from tests.support.nodes.traefik import TRAEFIK_IMAGE, write_traefik_archive
from tests.support.users import logged_in
from tests.support.waiting import wait_until

from decube.kube.kinds import built_in_kind

if TYPE_CHECKING:
    from pathlib import Path

pytestmark = pytest.mark.slow
INGRESSES = built_in_kind("networking.k8s.io/v1", "Ingress")
SCRIPT = """
mkdir /tmp/cgi-bin; cd /tmp/cgi-bin
printf '#!/bin/sh\\necho; echo "shop for $HTTP_X_REAL_IP"' > page; chmod +x page
exec httpd -f -h /tmp
"""


def fetch(address: str, *, has_tls: bool = False, host: str = "shop.example") -> str:
    """Return the page, or the status or error instead."""
    unverified = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    unverified.check_hostname, unverified.verify_mode = False, ssl.CERT_NONE
    connection = (
        http.client.HTTPSConnection(address, 443, timeout=5, context=unverified)
        if has_tls
        else http.client.HTTPConnection(address, 80, timeout=5)
    )
    try:
        with closing(connection):
            connection.request("GET", "/cgi-bin/page", headers={"Host": host})
            response = connection.getresponse()
            return response.read().decode().strip() if response.status == 200 else response.reason
    except OSError as error:
        return type(error).__name__


@pytest.mark.timeout(600)
def test_an_ingress_is_served_on_every_node(tmp_path: Path) -> None:
    archive = write_traefik_archive(tmp_path)
    with cluster_of_machines(tmp_path, ("one", "two")) as cluster:
        cli = logged_in(cluster, "cluster-admin")
        addresses = [agent.machine.address for agent in cluster.agents if agent.machine]
        assert cli("addons", "enable", "ingress", "--no-wait").returncode == 0
        wait_until(lambda: "pull" in cli("addons", "list").stdout, "no node has the image")
        failed = cli("addons", "enable", "ingress", "--timeout", "1s")
        assert f'image "{TRAEFIK_IMAGE}"' in failed.stderr
        assert "/etc/decube/images" in failed.stderr

        for agent in cluster.agents:
            agent.images.mkdir()
            (agent.images / archive.name).hardlink_to(archive)
        create(cluster, deployment("shop", 1, SCRIPT))
        cluster.kubectl("expose", "deployment/shop", "--port=80")
        cluster.kubectl("create", "ingress", "shop", "--rule=shop.example/*=shop:80")
        wait_until(lambda: "runs on 2" in cli("addons", "list").stdout, "it is ready", 180)
        enabled = cli("addons", "enable", "ingress")
        assert enabled.stdout.endswith(f"ingress is ready at {', '.join(addresses)}\n")

        page = "shop for 172.30.0.254"  # The address of this test.
        wait_until(lambda: {fetch(address) for address in addresses} == {page}, "it is served")
        assert {fetch(address, has_tls=True) for address in addresses} == {page}
        assert fetch(addresses[0], host="other.example") == "Not Found"
        status = {"loadBalancer": {"ingress": [{"ip": address} for address in addresses]}}
        ingress = cluster.objects.wait_for(
            INGRESSES, "shop", lambda item: item["status"] == status, "it has the addresses"
        )
        assert ingress["spec"]["ingressClassName"] == "traefik"
        assert "forbidden" not in cluster.kubectl("logs", "-n", "kube-system", "daemonset/traefik")

        cluster.kubectl("rollout", "restart", "-n", "kube-system", "daemonset/traefik")
        with cli.start("addons", "enable", "ingress", "-o", "json") as waiting:

            def has_rolled_out() -> bool:
                assert {fetch(address) for address in addresses} == {page}
                return waiting.poll() is not None

            wait_until(has_rolled_out, "the pods are replaced without a failed request", 180)
            assert json.loads(waiting.communicate()[0])["addresses"] == addresses

        assert cli("addons", "disable", "ingress").returncode == 0
        wait_until(lambda: fetch(addresses[0]) == "ConnectionRefusedError", "the port is closed")
        assert "shop" in cluster.objects.list(INGRESSES)
