"""Services get addresses and node ports that no other Service has."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.stores import embedded

from decube.kit.clock import ManualClock
from decube.kit.ids import RandomIds, SequentialIds
from decube.parts.orchestrator.model.errors import StatusError
from decube.parts.orchestrator.model.kinds import IP_ADDRESSES, SERVICES, kind_of
from decube.parts.orchestrator.registry import reservations
from decube.parts.orchestrator.registry.options import DeleteOptions, WriteOptions
from decube.parts.orchestrator.registry.service import Registry
from decube.store.types import KeyRange, RangeRequest

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from decube.parts.orchestrator.model.metadata import Object
    from decube.store.protocol import Store

PORT = {"port": 80}


@pytest.fixture
async def store() -> AsyncIterator[Store]:
    async with embedded() as opened:
        resources = Registry(opened, ManualClock(), SequentialIds())
        namespace = {"metadata": {"name": "default"}}
        await resources.create(kind_of("v1", "Namespace"), namespace, WriteOptions())
        yield opened


@pytest.fixture
def resources(store: Store) -> Registry:
    return Registry(store, ManualClock(), RandomIds())


async def create(resources: Registry, name: str, **spec: object) -> dict[str, Any]:
    """Create a Service and return its spec."""
    item = {
        "metadata": {"name": name, "namespace": "default"},
        "spec": {"ports": [PORT], **spec},
    }
    found: dict[str, Any] = (await resources.create(SERVICES, item, WriteOptions()))["spec"]
    return found


async def change(resources: Registry, name: str, **spec: object) -> dict[str, Any]:
    def changed(item: Object) -> Object:
        return {**item, "spec": {**item["spec"], **spec}}

    found = await resources.update(SERVICES, ("default", name), changed, WriteOptions())
    spec = found["spec"]
    return spec


async def reserved(store: Store) -> set[str]:
    """Return the reservations without their common start."""
    start = "/decube/kubernetes/reserved/"
    found = await store.range(RangeRequest(range=KeyRange.prefix(start.encode())))
    return {row.key.decode().removeprefix(start) for row in found.kvs}


async def test_a_deleted_service_returns_its_address_and_ports(
    store: Store, resources: Registry
) -> None:
    made = await create(resources, "a", type="LoadBalancer", externalTrafficPolicy="Local")
    ports = (made["ports"][0]["nodePort"], made["healthCheckNodePort"])
    assert await reserved(store) == {
        f"cluster-ips/{made['clusterIP']}",
        *(f"node-ports/{port}" for port in ports),
    }
    await resources.delete(SERVICES, "default", "a", DeleteOptions())
    assert await reserved(store) == set()


async def test_another_type_returns_what_it_does_not_need(
    store: Store, resources: Registry
) -> None:
    made = await create(resources, "a", type="NodePort")
    found = await change(resources, "a", type="ClusterIP")
    assert found["clusterIP"] == made["clusterIP"]
    assert await reserved(store) == {f"cluster-ips/{made['clusterIP']}"}
    await change(resources, "a", type="ExternalName", externalName="example.com")
    assert await reserved(store) == set()
    found = await change(resources, "a", type="ClusterIP", externalName="")
    assert await reserved(store) == {f"cluster-ips/{found['clusterIP']}"}


@pytest.mark.parametrize(
    ("spec", "text"),
    [
        pytest.param(
            {"clusterIP": "10.96.0.7"},
            r'spec.clusterIPs: Invalid value: \["10.96.0.7"\]: failed to allocate IP 10.96.0.7: '
            "provided IP is already allocated",
            id="address",
        ),
        pytest.param(
            {"clusterIP": "192.0.2.1"},
            "the provided network does not match the current range",
            id="address outside of the range",
        ),
        pytest.param(
            {"type": "NodePort", "ports": [{**PORT, "nodePort": 30007}]},
            r"spec.ports\[0\].nodePort: Invalid value: 30007: provided port is already allocated",
            id="port",
        ),
        pytest.param(
            {"type": "NodePort", "ports": [{**PORT, "nodePort": 80}]},
            "The range of valid ports is 30000-32767",
            id="port outside of the range",
        ),
    ],
)
async def test_what_another_service_has_is_refused(
    store: Store, resources: Registry, spec: dict[str, Any], text: str
) -> None:
    ports = [{**PORT, "nodePort": 30007}]
    await create(resources, "a", type="NodePort", clusterIP="10.96.0.7", ports=ports)
    before = await reserved(store)
    with pytest.raises(StatusError, match=text):
        await create(resources, "b", **spec)
    assert await reserved(store) == before


async def test_two_servers_never_give_the_same_numbers(
    store: Store, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Two servers share ranges that have exactly enough numbers."""
    addresses = reservations.CLUSTER_IPS._replace(size=12, static_band=4)
    monkeypatch.setattr(reservations, "CLUSTER_IPS", addresses)
    servers = [Registry(store, ManualClock(), RandomIds()) for _ in range(2)]

    async def fill(server: int) -> list[str]:
        made = [await create(servers[server], f"{'ab'[server]}{number}") for number in range(6)]
        return [spec["clusterIP"] for spec in made]

    found = [address for part in await asyncio.gather(fill(0), fill(1)) for address in part]
    assert len(set(found)) == 12
    with pytest.raises(StatusError, match="range is full") as refused:
        await create(servers[0], "one-too-many")
    assert refused.value.code == 500


async def test_protocols_of_one_port_share_the_node_port(resources: Registry) -> None:
    ports = [
        {"name": "udp", "port": 53, "protocol": "UDP"},
        {"name": "tcp", "port": 53, "nodePort": 30053},
        {"name": "metrics", "port": 9153},
    ]
    made = await create(resources, "dns", type="NodePort", ports=ports)
    numbers = [port["nodePort"] for port in made["ports"]]
    assert numbers[:2] == [30053, 30053]
    assert numbers[2] != 30053


async def test_headless_services_have_no_address(store: Store, resources: Registry) -> None:
    made = await create(resources, "a", clusterIP="None", selector={"app": "a"})
    assert made["clusterIPs"] == ["None"]
    assert await reserved(store) == set()


async def test_an_address_has_an_object_that_names_its_service(resources: Registry) -> None:
    """Clients could not find out which Service has an address."""
    made = await create(resources, "a")
    item = await resources.get(IP_ADDRESSES, "", made["clusterIP"])
    parent = {"resource": "services", "namespace": "default", "name": "a"}
    assert item["spec"] == {"parentRef": parent}
    await resources.delete(SERVICES, "default", "a", DeleteOptions())
    with pytest.raises(StatusError, match="not found"):
        await resources.get(IP_ADDRESSES, "", made["clusterIP"])


async def test_an_address_that_belongs_to_something_else_is_not_given(resources: Registry) -> None:
    parent = {"resource": "gateways", "group": "example.com", "name": "a"}
    item = {"metadata": {"name": "10.96.0.9"}, "spec": {"parentRef": parent}}
    await resources.create(IP_ADDRESSES, item, WriteOptions())
    with pytest.raises(StatusError, match="provided IP is already allocated"):
        await create(resources, "a", clusterIP="10.96.0.9")
