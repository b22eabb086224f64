"""Services get addresses and node ports that no other Service has."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.cost import calls_on_loop
from tests.support.store.backends import embedded

from decube.kit.clock import ManualClock
from decube.kit.ids import RandomIds, SequentialIds
from decube.kube.errors import StatusError
from decube.kube.kinds import IP_ADDRESSES, NAMESPACES, NODES, SERVICES
from decube.model.cluster_networks import ClusterNetworks
from decube.registry.options import DeleteOptions, WriteOptions
from decube.registry.service import Registry
from decube.registry.storage.rows import encode_for_storage
from decube.store.types import KeyRange, Put, RangeRequest, Txn

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Iterable

    from decube.kube.metadata import Object
    from decube.store.protocol import Store

PORT = {"port": 80}


@pytest.fixture
async def store() -> AsyncIterator[Store]:
    async with embedded() as opened:
        registry = Registry(opened, ManualClock(), SequentialIds())
        namespace = {"metadata": {"name": "default"}}
        await registry.create(NAMESPACES, namespace, WriteOptions())
        yield opened


@pytest.fixture
def registry(store: Store) -> Registry:
    return Registry(store, ManualClock(), RandomIds())


async def create(registry: Registry, name: str, **spec: object) -> dict[str, Any]:
    """Create a Service and return its spec."""
    item = {
        "metadata": {"name": name, "namespace": "default"},
        "spec": {"ports": [PORT], **spec},
    }
    result: dict[str, Any] = (await registry.create(SERVICES, item, WriteOptions()))["spec"]
    return result


async def change(registry: Registry, name: str, **spec: object) -> dict[str, Any]:
    def changed(item: Object) -> Object:
        return {**item, "spec": {**item["spec"], **spec}}

    result = await registry.update(SERVICES, ("default", name), changed, WriteOptions())
    spec = result["spec"]
    return spec


async def reserved(store: Store) -> set[str]:
    """Return the reservations without their key prefix."""
    start = "/decube/kubernetes/reserved/"
    result = await store.range(RangeRequest(range=KeyRange.prefix(start.encode())))
    return {row.key.decode().removeprefix(start) for row in result.kvs}


async def test_a_deleted_service_returns_its_address_and_ports(
    store: Store, registry: Registry
) -> None:
    created = await create(registry, "a", type="LoadBalancer", externalTrafficPolicy="Local")
    ports = (created["ports"][0]["nodePort"], created["healthCheckNodePort"])
    assert await reserved(store) == {
        f"cluster-ips/{created['clusterIP']}",
        *(f"node-ports/{port}" for port in ports),
    }
    await registry.delete(SERVICES, "default", "a", DeleteOptions())
    assert await reserved(store) == set()


async def test_another_type_returns_what_it_does_not_need(store: Store, registry: Registry) -> None:
    created = await create(registry, "a", type="NodePort")
    result = await change(registry, "a", type="ClusterIP")
    assert result["clusterIP"] == created["clusterIP"]
    assert await reserved(store) == {f"cluster-ips/{created['clusterIP']}"}
    await change(registry, "a", type="ExternalName", externalName="example.com")
    assert await reserved(store) == set()
    result = await change(registry, "a", type="ClusterIP", externalName="")
    assert await reserved(store) == {f"cluster-ips/{result['clusterIP']}"}


@pytest.mark.parametrize(
    ("spec", "message"),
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
async def test_an_unavailable_ip_or_port_is_rejected(
    store: Store, registry: Registry, spec: dict[str, Any], message: str
) -> None:
    ports = [{**PORT, "nodePort": 30007}]
    await create(registry, "a", type="NodePort", clusterIP="10.96.0.7", ports=ports)
    before = await reserved(store)
    with pytest.raises(StatusError, match=message):
        await create(registry, "b", **spec)
    assert await reserved(store) == before


async def test_concurrent_requests_fill_a_range(store: Store) -> None:
    """Once the upper band was full, all picked the same address, and most got a 503."""
    networks = ClusterNetworks(service_network="10.96.0.0/27")
    registry = Registry(store, ManualClock(), RandomIds(), networks=networks)
    created = await asyncio.gather(*(create(registry, f"a{number}") for number in range(30)))
    assert len({spec["clusterIP"] for spec in created}) == 30


async def test_two_servers_never_give_the_same_cluster_ip(store: Store) -> None:
    """Two servers share ranges that have exactly enough numbers."""
    networks = ClusterNetworks(service_network="10.96.0.0/27")
    servers = [Registry(store, ManualClock(), RandomIds(), networks=networks) for _ in range(2)]

    async def fill(server: int) -> list[str]:
        created = [await create(servers[server], f"{'ab'[server]}{number}") for number in range(15)]
        return [spec["clusterIP"] for spec in created]

    result = [
        address
        for addresses_of_server in await asyncio.gather(fill(0), fill(1))
        for address in addresses_of_server
    ]
    assert len(set(result)) == 30
    with pytest.raises(StatusError, match="range is full") as raised:
        await create(servers[0], "one-too-many")
    assert raised.value.code == 500


async def test_protocols_of_one_port_share_the_node_port(registry: Registry) -> None:
    ports = [
        {"name": "udp", "port": 53, "protocol": "UDP"},
        {"name": "tcp", "port": 53, "nodePort": 30053},
        {"name": "metrics", "port": 9153},
    ]
    created = await create(registry, "dns", type="NodePort", ports=ports)
    numbers = [port["nodePort"] for port in created["ports"]]
    assert numbers[:2] == [30053, 30053]
    assert numbers[2] != 30053


async def test_headless_services_have_no_address(store: Store, registry: Registry) -> None:
    created = await create(registry, "a", clusterIP="None", selector={"app": "a"})
    assert created["clusterIPs"] == ["None"]
    assert await reserved(store) == set()


async def test_an_address_has_an_object_that_names_its_service(registry: Registry) -> None:
    """Clients could not find out which Service has an address."""
    created = await create(registry, "a")
    item = await registry.get(IP_ADDRESSES, "", created["clusterIP"])
    parent = {"resource": "services", "namespace": "default", "name": "a"}
    assert item["spec"] == {"parentRef": parent}
    await registry.delete(SERVICES, "default", "a", DeleteOptions())
    with pytest.raises(StatusError, match="not found"):
        await registry.get(IP_ADDRESSES, "", created["clusterIP"])


async def test_an_address_that_belongs_to_something_else_is_not_given(registry: Registry) -> None:
    parent = {"resource": "gateways", "group": "example.com", "name": "a"}
    item = {"metadata": {"name": "10.96.0.9"}, "spec": {"parentRef": parent}}
    await registry.create(IP_ADDRESSES, item, WriteOptions())
    with pytest.raises(StatusError, match="provided IP is already allocated"):
        await create(registry, "a", clusterIP="10.96.0.9")


async def test_the_second_ip_family_is_reserved_and_released_with_the_policy(store: Store) -> None:
    networks = ClusterNetworks(service_network="10.96.0.0/16,fd00:43::/64")
    registry = Registry(store, ManualClock(), RandomIds(), networks=networks)
    first = (await create(registry, "a"))["clusterIP"]
    upgraded = await change(registry, "a", ipFamilyPolicy="PreferDualStack")
    assert (upgraded["clusterIP"], upgraded["ipFamilies"]) == (first, ["IPv4", "IPv6"])
    second = upgraded["clusterIPs"][1]
    labels = (await registry.get(IP_ADDRESSES, "", second))["metadata"]["labels"]
    assert labels["ipaddress.kubernetes.io/ip-family"] == "IPv6"
    other_spelling = second.upper().replace(":43:", ":0043:")
    with pytest.raises(StatusError, match="already allocated"):
        await create(registry, "b", clusterIP=other_spelling)
    assert (await change(registry, "a", ipFamilyPolicy="SingleStack"))["clusterIPs"] == [first]
    assert await reserved(store) == {f"cluster-ips/{first}"}
    assert (await create(registry, "b", clusterIP=other_spelling))["ipFamilies"] == ["IPv6"]
    await registry.delete(SERVICES, "default", "b", DeleteOptions())
    assert await reserved(store) == {f"cluster-ips/{first}"}


async def test_stored_objects_with_two_ipv4_values_can_be_updated(
    registry: Registry, store: Store
) -> None:
    """Releases without dual-stack accepted them."""
    await create(registry, "a", clusterIP="10.96.0.8")
    service = await registry.get(SERVICES, "default", "a")
    service["spec"]["clusterIPs"].append("10.96.0.9")
    new_node = {"metadata": {"name": "a"}, "spec": {"podCIDR": "10.240.0.0/24"}}
    node = await registry.create(NODES, new_node, WriteOptions())
    node["spec"]["podCIDRs"].append("10.240.1.0/24")
    puts = (
        Put(SERVICES.key("default", "a"), encode_for_storage(SERVICES, service)),
        Put(NODES.key("", "a"), encode_for_storage(NODES, node)),
    )
    await store.txn(Txn(success=puts))

    assert (await change(registry, "a", sessionAffinity="ClientIP"))["clusterIPs"] == ["10.96.0.8"]
    spec = {**node["spec"], "unschedulable": True}
    cordoned = await registry.update(
        NODES, ("", "a"), lambda stored: {**stored, "spec": spec}, WriteOptions()
    )
    assert cordoned["spec"] == spec
    with pytest.raises(StatusError, match="no more than one CIDR"):
        await registry.create(NODES, {"metadata": {"name": "b"}, "spec": spec}, WriteOptions())


async def test_an_external_name_holds_no_node_port(store: Store, registry: Registry) -> None:
    """It never reserved its `nodePort`, but released and used that of another Service."""
    ports = [{**PORT, "nodePort": 30080}]
    await create(registry, "holder", type="NodePort", ports=ports)
    await create(registry, "name", type="ExternalName", externalName="example.com", ports=ports)
    with pytest.raises(StatusError, match="already allocated"):
        await change(registry, "name", type="NodePort")
    await registry.delete(SERVICES, "default", "name", DeleteOptions())
    assert "node-ports/30080" in await reserved(store)


@pytest.mark.parametrize("new_type", ["", "ExternalName", "NodePort"])
async def test_an_external_name_keeps_no_node_port_of_an_earlier_release(
    store: Store, registry: Registry, new_type: str
) -> None:
    """Such a port stayed reserved forever, and the Service itself could not use it again."""
    ports = [{**PORT, "nodePort": 30080}]
    await create(registry, "name", type="ExternalName", externalName="example.com", ports=ports)
    reservation = Put(b"/decube/kubernetes/reserved/node-ports/30080", b"default/name")
    await store.txn(Txn(success=(reservation,)))
    if new_type:
        await change(registry, "name", type=new_type, externalName="example.org")
    else:
        await registry.delete(SERVICES, "default", "name", DeleteOptions())
    assert ("node-ports/30080" in await reserved(store)) == (new_type == "NodePort")


async def test_only_the_protocols_of_one_port_share_a_node_port(registry: Registry) -> None:
    """Kubernetes rejects such a new Service, but not such an update."""
    tcp = {"name": "tcp", "port": 53, "nodePort": 30053}
    udp = {**tcp, "name": "udp", "protocol": "UDP"}
    with pytest.raises(StatusError, match=r"ports\[1\].nodePort: .* already allocated"):
        await create(registry, "a", type="NodePort", ports=[tcp, {**udp, "port": 54}])
    await create(registry, "a", type="NodePort", ports=[tcp, udp])
    await change(registry, "a", ports=[tcp, {**udp, "port": 54}])


async def reserve_node_ports(store: Store, ports: Iterable[int]) -> None:
    for port in ports:
        put = Put(b"/decube/kubernetes/reserved/node-ports/%d" % port, b"default/other")
        await store.txn(Txn(success=(put,)))


async def dry_run_node_port(store: Store) -> int:
    """Return the node port that a Service would get. Its uid is always the same."""
    item = {
        "metadata": {"name": "new", "namespace": "default"},
        "spec": {"type": "NodePort", "ports": [PORT]},
    }
    registry = Registry(store, ManualClock(), SequentialIds())
    created = await registry.create(SERVICES, item, WriteOptions(is_dry_run=True))
    return int(created["spec"]["ports"][0]["nodePort"])


async def test_the_cost_of_a_collision_does_not_depend_on_other_reservations(store: Store) -> None:
    """Each dry run, and each retry after a collision, read the reservations of all Services."""
    first = await dry_run_node_port(store)
    await reserve_node_ports(store, [first])
    alone = await calls_on_loop(lambda: dry_run_node_port(store))
    await reserve_node_ports(store, range(first + 2, first + 1000))
    assert await calls_on_loop(lambda: dry_run_node_port(store)) < 1.5 * alone
    assert await dry_run_node_port(store) == first + 1


async def test_a_free_node_port_is_found_after_many_collisions(store: Store) -> None:
    first = await dry_run_node_port(store)
    await reserve_node_ports(store, range(first, first + 50))
    assert await dry_run_node_port(store) == first + 50


async def test_a_taken_cluster_ip_is_reported_before_an_invalid_node_port(
    registry: Registry,
) -> None:
    address = (await create(registry, "holder"))["clusterIP"]
    spec = {"type": "NodePort", "clusterIP": address, "ports": [{**PORT, "nodePort": 80}]}
    item = {"metadata": {"name": "new", "namespace": "default"}, "spec": spec}
    with pytest.raises(StatusError, match="provided IP is already allocated"):
        await registry.create(SERVICES, item, WriteOptions(is_dry_run=True))
