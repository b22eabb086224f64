"""A site on three installed machines, of which one dies, or only seems to.

`pytest -s` shows the times.
"""

from __future__ import annotations

import json
import shutil
import sys
import time
from typing import TYPE_CHECKING, Final

import pytest
from tests.support.installation.cluster import (
    IMAGE,
    import_image,
    install_cluster,
    ready_nodes,
    wait_for,
    wait_until_healthy,
)
from tests.support.installation.laptop import Laptop
from tests.support.installation.machines import Lab
from tests.support.installation.shop import is_leader
from tests.support.installation.site import (
    COMPOSE,
    HOST,
    PORT,
    fetch_page,
    list_pods,
    set_schedulable,
    time_power_cut,
)
from tests.support.nodes.traefik import write_traefik_archive
from tests.support.tools import require
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from collections.abc import Iterator

    from tests.support.installation.machines import Machine
    from tests.support.installation.release import Release

pytestmark = [pytest.mark.slow, pytest.mark.requires("root", "traefik"), pytest.mark.timeout(1800)]

INGRESS_PORT: Final = 80
WEB: Final = "-n site -l decube.io/service=web"
DOMAIN: Final = f"    x-decube: {{domains: [{HOST}]}}\nx-decube: {{certificate: none}}\n"
# It keeps one connection open and writes to it, as a client's pool does.
CLIENT: Final = f"""
  client:
    image: {IMAGE}
    init: true
    depends_on: [web]
    command: [sh, -c, "while :; do echo open; (echo GET / HTTP/1.0; while echo a: b; do sleep 1; done) | nc web {PORT}; sleep 1; done"]
    deploy: {{mode: global}}
"""  # noqa: E501


class Site:
    """The cluster, and the laptop of a developer who may edit the namespace `site`."""

    def __init__(self, lab: Lab, release: Release) -> None:
        self.lab = lab
        lab.cpu_weight = 8  # Starved servers would lose their leadership.
        write_traefik_archive(lab.media / "images")
        shutil.copy(require("kubectl"), lab.media / "kubectl")
        server, *_ = install_cluster(lab, release.share(lab))
        import_image(lab, *lab.machines)
        for machine in lab.machines:
            machine.run("mkdir -p /etc/decube/images; ln -s /media/images/* /etc/decube/images/")
        server.run(f"""
            decube addons enable ingress
            decube teams apply site --group developers --role edit --host {HOST}
        """)
        self.laptop = Laptop(lab, release.command, "ada")
        self.laptop.log_in(server, "--group developers")
        compose = COMPOSE.replace("ports:", "expose:").replace(f"{PORT}:{PORT}", str(PORT))
        (self.laptop.directory / "compose.yaml").write_text(
            compose.replace("services:\n", f"services:{CLIENT}") + DOMAIN
        )
        self.laptop.run("deploy")

    def machines(self) -> tuple[Machine, Machine, Machine]:
        """Wait until all machines are healthy, and return them with the leader first."""
        wait_until_healthy(self.lab.machines)
        wait_until(lambda: any(map(is_leader, self.lab.machines)), "there is a leader")
        first, second, third = sorted(self.lab.machines, key=is_leader, reverse=True)
        return first, second, third

    def move_to(self, node: Machine) -> str:
        """Start the web service and a plain Deployment on a node, and return the former's pod."""
        others = [machine for machine in self.lab.machines if machine is not node]
        set_schedulable(node, others, is_schedulable=False)
        node.run(f"""
            eval "$(decube kubeconfig)"
            /media/kubectl delete pods {WEB} --grace-period 1
            /media/kubectl delete deployment plain --ignore-not-found --cascade=foreground
            /media/kubectl create deployment plain --image {IMAGE} -- sh -c 'trap exit TERM; sleep 9999 & wait'
            /media/kubectl rollout status deployment plain
        """)  # noqa: E501
        wait_for(node, "decube apps status site -n site")
        set_schedulable(node, others, is_schedulable=True)
        self.wait_for_page(*self.lab.machines)
        (pod,) = list_pods(node, WEB)
        assert pod["spec"]["nodeName"] == node.name
        return str(pod["metadata"]["name"])

    def wait_for_page(self, *nodes: Machine) -> None:
        def is_served() -> bool:
            return all(fetch_page(self.lab, node, INGRESS_PORT) for node in nodes)

        wait_until(is_served, "each node serves the page")


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory, release: Release) -> Iterator[Site]:
    with Lab(tmp_path_factory.mktemp("lab"), has_boot_ids=True) as lab:
        yield Site(lab, release)


def names_of(server: Machine, options: str) -> list[str]:
    return [pod["metadata"]["name"] for pod in list_pods(server, options)]


def ready_services(server: Machine) -> set[str]:
    status = json.loads(server.attempt("decube apps status site -n site -o json").stdout or "{}")
    return {service["name"] for service in status.get("services", ()) if service["is_ready"]}


def count_losses(server: Machine) -> int:
    events = json.loads(wait_for(server, "decube get events -A -o json"))["items"]
    return sum(event.get("count", 1) for event in events if event["reason"] == "NodeLost")


def count_connections(node: Machine) -> int:
    pods = list_pods(node, "-n site -l decube.io/service=client")
    (name,) = (pod["metadata"]["name"] for pod in pods if pod["spec"]["nodeName"] == node.name)
    return wait_for(node, f"decube logs -n site pod/{name}").count("open")


@pytest.mark.parametrize("role", ["follower", "leader"])
def test_the_site_returns_after_a_power_cut(site: Site, role: str) -> None:
    leader, follower, survivor = site.machines()
    victim = leader if role == "leader" else follower
    old_pod, plain = site.move_to(victim), names_of(survivor, "-l app=plain")

    took_s = time_power_cut(site.lab, victim, INGRESS_PORT)
    sys.stderr.write(f"power cut of the {role}: the page is back after {took_s:.1f} s\n")

    site.wait_for_page(*(machine for machine in site.lab.machines if machine.is_on))
    assert "responds neither to" in survivor.attempt(f"decube why node/{victim.name}").stdout
    # The global service has lost a pod for as long as the machine is away.
    wait_until(lambda: ready_services(survivor) == {"web"}, "the status is true")
    (kept,) = list_pods(survivor, "-l app=plain")
    assert [kept["metadata"]["name"]] == plain
    assert "deletionTimestamp" not in kept["metadata"]

    victim.boot()
    wait_until(lambda: old_pod not in names_of(survivor, WEB), "the old pod is gone", 120)
    wait_for(survivor, "decube get pods -l app=plain", "1/1")
    assert names_of(survivor, "-l app=plain") == plain
    site.wait_for_page(*site.lab.machines)


def test_a_node_that_was_cut_off_gives_up_its_pod(site: Site) -> None:
    leader, victim, survivor = site.machines()
    old_pod = site.move_to(victim)
    connections = count_connections(survivor)

    victim.network.cut_to((leader.address, survivor.address))
    wait_until(lambda: victim.name not in ready_nodes(leader), "the node is lost")
    site.wait_for_page(leader, survivor)
    # busybox's server would close the connection itself, but its packets do not arrive.
    wait_until(lambda: count_connections(survivor) > connections, "the client connects anew")
    assert victim.attempt("grep -lx httpd /proc/*/comm").stdout

    victim.network.heal()
    wait_until(lambda: old_pod not in names_of(leader, WEB), "the old pod is gone", 120)
    assert not victim.attempt("grep -lx httpd /proc/*/comm").stdout
    wait_for(leader, "decube get pods -l app=plain", "1/1")
    site.wait_for_page(*site.lab.machines)


def test_slowness_is_not_death(site: Site) -> None:
    leader, victim, other = site.machines()
    pod, losses = site.move_to(victim), count_losses(leader)

    for _ in range(3):
        victim.network.cut_to((leader.address, other.address))
        time.sleep(2)  # noqa: TID251 - the length of the fault
        victim.network.heal()
        time.sleep(2)  # noqa: TID251
    signal = "systemctl kill --kill-whom=main decube-agent decube -s"
    victim.run(f"{signal} STOP; sleep 12; {signal} CONT")
    victim.run("systemctl stop decube-agent; sleep 8; systemctl start decube-agent")
    victim.run("for i in $(seq 16); do timeout 12 sh -c 'while :; do :; done' & done; wait")
    # A new firewall drops the pings, but the agent still responds to the leader.
    ignore = "/proc/sys/net/ipv4/icmp_echo_ignore_all"
    victim.run(f"echo 1 > {ignore}; sleep 10; echo 0 > {ignore}")
    leader.run("systemctl restart decube")
    for command in ("stop decube; sleep 3", "start decube --no-block"):
        for machine in site.lab.machines:
            machine.run(f"systemctl {command}")

    leader, *_ = site.machines()
    assert names_of(leader, WEB) == [pod]
    assert count_losses(leader) == losses
    site.wait_for_page(*site.lab.machines)
