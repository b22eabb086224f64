from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

from decube.etcd_clusters.discovery.discovery import open_discovery
from decube.etcd_clusters.discovery.settings import DiscoverySettings
from decube.kit.errors import Invalid, Unavailable

if TYPE_CHECKING:
    from tests.support.network.dns import DnsServer

SERVICE = "_etcd-server._tcp.example.com"


async def find(dns: DnsServer, kind: str, name: str, port: int = 0) -> tuple[str, ...]:
    settings = DiscoverySettings(type=kind, dns_name=name, resolver=dns.address, port=port)
    return await open_discovery(settings, 7980).find()


async def test_both_kinds_of_addresses_are_found(dns: DnsServer) -> None:
    dns.hosts = {"etcd.example.com": ("2001:db8::1", "10.0.0.2", "10.0.0.1", "10.0.0.1")}
    found = await find(dns, "dns/a", "etcd.example.com")
    assert found == ("10.0.0.1:7980", "10.0.0.2:7980", "[2001:db8::1]:7980")


async def test_services_have_names_and_their_own_ports(dns: DnsServer) -> None:
    dns.services = {SERVICE: (("Node-2.example.com", 7981), ("node-1.example.com", 7982))}
    found = await find(dns, "dns/srv", SERVICE)
    assert found == ("node-1.example.com:7982", "node-2.example.com:7981")


async def test_records_of_etcd_itself_work_with_the_port_of_gossip(dns: DnsServer) -> None:
    dns.services = {SERVICE: (("node-1.example.com", 2380), ("node-2.example.com", 2380))}
    found = await find(dns, "dns/srv", SERVICE, port=7980)
    assert found == ("node-1.example.com:7980", "node-2.example.com:7980")


@pytest.mark.parametrize("kind", ["dns/a", "dns/srv"])
async def test_a_name_can_appear_later_but_a_wrong_one_cannot(dns: DnsServer, kind: str) -> None:
    with pytest.raises(Unavailable, match=r"cannot look up new\.example\.com: .*not found"):
        await find(dns, kind, "new.example.com")
    with pytest.raises(Invalid, match=r"cannot look up a\.\.b"):
        await find(dns, kind, "a..b")
