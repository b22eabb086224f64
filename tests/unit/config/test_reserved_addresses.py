"""A server reserves the ports that its settings open to other machines."""

from __future__ import annotations

from typing import Any

from decube.config.reserved_addresses import reserved_addresses_of_server
from decube.config.sections.api import ApiSettings, RestSettings
from decube.config.sections.node import NodeSettings
from decube.config.sections.orchestrator import OrchestratorSettings
from decube.config.sections.replication import ReplicationSettings
from decube.config.sections.store import StoreSettings
from decube.config.settings import Settings
from decube.kit.net.addresses import parse_address


def ports(protocol: str = "TCP", **sections: Any) -> set[int]:  # noqa: ANN401
    reserved = reserved_addresses_of_server(Settings(**sections))
    candidates = reserved.ports_of_machines_in(range(1, 65536))
    return {port for port in candidates if reserved.find_on_any_machine(protocol, port)}


def test_listeners_on_loopback_leave_their_ports_to_load_balancers() -> None:
    assert ports(orchestrator=OrchestratorSettings(enabled=True)) == {22}


def test_other_ports_than_the_defaults_are_reserved() -> None:
    orchestrator = OrchestratorSettings(
        enabled=True, address=parse_address(":7443"), ssh_ports=(), reserved_addresses=("5432",)
    )
    assert ports(
        orchestrator=orchestrator,
        api=ApiSettings(rest=RestSettings(address=parse_address("10.0.0.1:81"))),
        replication=ReplicationSettings(role="primary", listen_address=parse_address(":2390")),
        node=NodeSettings(peer_addresses=(parse_address("standby:2391"),)),
    ) == {7443, 5432, 81, 2390, 2391}


def test_a_server_that_can_grow_reserves_the_ports_of_etcd_beforehand() -> None:
    assert ports(store=StoreSettings(backend="auto")) == {22, 2379, 2380, 7980}
    assert ports("UDP", store=StoreSettings(backend="auto")) == {7980}


def test_an_external_store_is_reserved_only_at_its_address() -> None:
    store = StoreSettings(backend="etcd", endpoints=("https://10.0.0.7:443/", "etcd:443"))
    assert ports(store=store) == {22}
    assert reserved_addresses_of_server(Settings(store=store)).find("10.0.0.7", "TCP", 443)
