"""A machine behind NAT has its public address in its Node and certificates, and serves Services."""

from __future__ import annotations

import socket
import ssl
from contextlib import suppress
from typing import TYPE_CHECKING

import pytest
from cryptography import x509
from tests.support.network.shell import shell
from tests.support.nodes.machines import cluster_of_machines, create, deployment
from tests.support.orchestrator.server import Orchestrator
from tests.support.waiting import wait_until

from decube.kube.kinds import NODES, SERVICES

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from tests.support.nodes.agent import Cluster

PUBLIC, OWN = "203.0.113.2", "172.30.0.3"
ROUTER = f"""sysctl -qw net.ipv4.ip_forward=1 net.ipv4.conf.all.send_redirects=0
sysctl -qw net.ipv4.conf.switch.send_redirects=0
sysctl -eqw net.bridge.bridge-nf-call-iptables=0
ip route add {PUBLIC} dev switch
nft -f - <<END
table ip cloud {{
  chain in {{ type nat hook prerouting priority -100; ip daddr {PUBLIC} dnat to {OWN}; }}
  chain own {{ type nat hook output priority -100; ip daddr {PUBLIC} dnat to {OWN}; }}
}}
END"""


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with cluster_of_machines(tmp_path_factory.mktemp("cluster"), ["one", "two"]) as running:
        shell(ROUTER)
        script = "mkdir /www; echo pod > /www/index.html; httpd -f -p 8080 -h /www"
        on_one = {"kubernetes.io/hostname": "one"}
        create(running, deployment("web", 1, script, nodeSelector=on_one))
        ports = ("--port=80", "--target-port=8080")
        running.kubectl("expose", "deployment", "web", "--type=LoadBalancer", *ports)
        yield running


def certified_ips(host: str, port: int) -> set[str]:
    certificate = x509.load_pem_x509_certificate(ssl.get_server_certificate((host, port)).encode())
    names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    return set(map(str, names.get_values_for_type(x509.IPAddress)))


def is_served(port: int) -> bool:
    with suppress(OSError), socket.create_connection((PUBLIC, port), 1) as connection:
        connection.sendall(b"GET / HTTP/1.0\r\n\r\n")
        return b"200 OK" in connection.recv(100)
    return False


def restart(cluster: Cluster, ip: str, public_ip: str | None, expected: list[str]) -> None:
    """Restart the second agent with other options, and wait for the addresses of its Node."""
    agent = cluster.agents[1]
    agent.stop()
    agent.set_option("--ip", ip)
    agent.set_option("--public-ip", public_ip)
    agent.start()
    cluster.objects.wait_for(
        NODES,
        "two",
        lambda node: (
            [f"{entry['type']} {entry['address']}" for entry in node["status"]["addresses"]]
            == [*expected, "Hostname two"]
        ),
        f"the node has {expected}",
    )


@pytest.mark.parametrize(
    ("ip", "public_ip", "internal"), [(OWN, PUBLIC, [OWN]), (PUBLIC, None, [PUBLIC, OWN])]
)
def test_services_work_at_the_public_address(
    cluster: Cluster, ip: str, public_ip: str | None, internal: list[str]
) -> None:
    """With `--ip PUBLIC`, the rules had only an address that no arriving packet has."""
    addresses = [*(f"InternalIP {address}" for address in internal), f"ExternalIP {PUBLIC}"]
    restart(cluster, ip, public_ip, addresses)
    service = cluster.objects.wait_for(
        SERVICES, "web", lambda item: PUBLIC in str(item["status"]), "it has the public address"
    )
    assert OWN not in str(service["status"])
    wait_until(lambda: is_served(80), "the load balancer leads to the pod on the other node")
    assert is_served(service["spec"]["ports"][0]["nodePort"])
    assert certified_ips(PUBLIC, 10250) == {OWN, PUBLIC}
    restart(cluster, OWN, None, [f"InternalIP {OWN}"])


def test_the_certificate_of_a_server_has_its_public_ip(tmp_path: Path) -> None:
    with Orchestrator(tmp_path, DECUBE_NODE_PUBLIC_IP=f"{PUBLIC},2001:DB8::2") as server:
        server.ensure_started()
        host, port = server.kubernetes_address.split(":")
        assert certified_ips(host, int(port)) >= {PUBLIC, "2001:db8::2"}
