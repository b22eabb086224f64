"""Reserved addresses pass the rules of an earlier agent, in both IP families."""

from __future__ import annotations

import asyncio
from contextlib import closing

import pytest
from tests.support.network.shell import shell
from tests.support.nodes.pod_network import PORT, ask
from tests.support.nodes.proxied_cluster import Cluster
from tests.support.orchestrator.services import ADDRESS, service

from decube.agent.service_proxy.reserved_rules import exempt_from_loaded_rules
from decube.kit.net.ip_families import IP_FAMILIES
from decube.model.reserved_addresses import ReservedAddressSet, parse_reserved_address

pytestmark = pytest.mark.requires("nft", "conntrack")
OTHER_FORMS = ("1-99/udp", "192.0.2.1:1", "[2001:db8::1]:1", "192.0.2.2", "2001:db8::2", "::/0")


@pytest.mark.parametrize("cluster_ip", [ADDRESS, "fd00:96::20"])
def test_an_exemption_applies_to_own_and_arriving_packets(cluster_ip: str) -> None:
    cluster = Cluster(is_ipv6=":" in cluster_ip)
    with closing(cluster.network):
        cluster.restart_proxies()
        machine, target = cluster.network.machines[0], cluster.pods[2].address
        greedy = service(address=cluster_ip, externalIPs=[target], ports=[{"port": PORT}])
        cluster.proxies[0].apply(greedy)
        with pytest.raises(OSError, match=r"refused|timed out"):
            ask(cluster.pods[0], target, PORT)
        entries = [parse_reserved_address(text, "") for text in (str(PORT), *OTHER_FORMS)]
        with machine.entered():
            for machines in ([], [target]):
                reserved = ReservedAddressSet(entries, machines)
                asyncio.run(exempt_from_loaded_rules(reserved, IP_FAMILIES))
            assert shell("nft list ruleset").count("jump reserved") == 2
        assert ask(machine, target, PORT)[0] == ask(cluster.pods[0], target, PORT)[0] == target
