"""Agents get the addresses that the policies of their pods mean, and then only changes."""

from __future__ import annotations

import asyncio
from contextlib import AsyncExitStack
from typing import TYPE_CHECKING

import msgspec
import pytest
from tests.support.cost import calls_on_loop
from tests.support.store.backends import embedded

from decube.apiserver.policy_addresses.publisher import NetworkPolicyPeerIpPublisher
from decube.kit.tasks import cancel_and_wait
from decube.kube.kinds import NAMESPACES, NETWORK_POLICIES, PODS
from decube.kube.policies.protocol import PeerPodIpUpdate
from decube.kube.policies.rules import peer_pod_selectors
from decube.registry.cache.watch_caches import WatchCacheManager
from decube.registry.storage.rows import encode_for_storage
from decube.store.types import Delete, KeyRange, Put, Txn

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, AsyncIterator

    from decube.kube.kinds import ResourceKind
    from decube.store.protocol import Store

WEB = {"podSelector": {"matchLabels": {"app": "web"}}}


class Cluster:
    """Objects in a store, and what one agent gets."""

    def __init__(self, store: Store, lines: AsyncGenerator[bytes]) -> None:
        self._store = store
        self._lines = lines

    async def put(self, kind: ResourceKind, namespace: str, name: str, **item: object) -> None:
        metadata = {"namespace": namespace, "name": name, "labels": item.pop("labels", {})}
        value = encode_for_storage(
            kind, {"metadata": {**metadata, "uid": name}, "spec": {}, **item}
        )
        await self._store.txn(Txn(success=(Put(kind.key(namespace, name), value),)))

    async def delete(self, kind: ResourceKind, namespace: str, name: str) -> None:
        await self._store.txn(Txn(success=(Delete(KeyRange(kind.key(namespace, name))),)))

    async def pod(self, name: str, ip: str, *, node: str = "two", phase: str = "Running") -> None:
        """Write a pod of the namespace `default` with the label `app`, up to a dash."""
        ports = [{"name": "http", "containerPort": 8080}]
        await self.put(
            PODS,
            "default",
            name,
            labels={"app": name.partition("-")[0]},
            spec={"nodeName": node, "containers": [{"name": "a", "ports": ports}]},
            status={"phase": phase, "podIPs": [{"ip": ip}]},
        )

    async def policy(self, name: str, *rules: object, **spec: object) -> list[str]:
        """Write a policy, and return the ids of its groups."""
        item = {"podSelector": {}, "ingress": rules, **spec}
        await self.put(NETWORK_POLICIES, "default", name, spec=item)
        found = peer_pod_selectors({"metadata": {"namespace": "default"}, "spec": item})
        return sorted(group.nftables_set_name for group in found)

    async def next(self) -> PeerPodIpUpdate:
        """Return the next news."""
        async with asyncio.timeout(10):
            async for line in self._lines:
                if line != b"\n":
                    return msgspec.json.decode(line, type=PeerPodIpUpdate)
        raise AssertionError("there are no more news")


@pytest.fixture
async def cluster() -> AsyncIterator[Cluster]:
    async with embedded() as store, asyncio.TaskGroup() as tasks:
        caches = WatchCacheManager(store)
        addresses = NetworkPolicyPeerIpPublisher(caches)
        running = [tasks.create_task(component.run()) for component in (caches, addresses)]
        lines = addresses.stream_peer_ip_updates("one")
        made = Cluster(store, lines)
        await made.put(NAMESPACES, "", "default", labels={"kind": "own"})
        await made.pod("db", "10.240.1.2", node="one")
        yield made
        await lines.aclose()
        for task in running:
            task.cancel()


async def test_a_changed_pod_is_one_address(cluster: Cluster) -> None:
    await cluster.pod("web-1", "10.240.2.2")
    (group,) = await cluster.policy("p", {"from": [WEB]})
    assert await cluster.next() == PeerPodIpUpdate(is_first=True, added={group: ["10.240.2.2"]})
    await cluster.pod("web-2", "10.240.2.3")
    assert await cluster.next() == PeerPodIpUpdate(added={group: ["10.240.2.3"]})
    await cluster.pod("other", "10.240.2.4")
    await cluster.pod("web-1", "10.240.2.2", phase="Succeeded")
    assert await cluster.next() == PeerPodIpUpdate(removed={group: ["10.240.2.2"]})


async def test_an_address_stays_while_a_pod_has_it(cluster: Cluster) -> None:
    """A new pod can get the address of one that the API still has."""
    (group,) = await cluster.policy("p", {"from": [WEB]})
    await cluster.pod("web-1", "10.240.2.2")
    await cluster.pod("web-2", "10.240.2.2")
    assert (await cluster.next()).added == {group: ["10.240.2.2"]}
    await cluster.delete(PODS, "default", "web-1")
    await cluster.pod("web-3", "10.240.2.3")
    assert await cluster.next() == PeerPodIpUpdate(added={group: ["10.240.2.3"]})


async def test_a_node_gets_the_groups_of_its_own_pods(cluster: Cluster) -> None:
    """It gets another one when a pod comes that has such a policy."""
    await cluster.policy("p", {"from": [WEB]}, podSelector={"matchLabels": {"app": "mail"}})
    assert await cluster.next() == PeerPodIpUpdate(is_first=True)
    await cluster.pod("web-1", "10.240.2.3", node="two")
    await cluster.pod("mail-1", "10.240.2.2", node="two")
    await cluster.pod("mail-2", "10.240.1.3", node="one")
    (group,) = (await cluster.next()).added
    await cluster.delete(PODS, "default", "mail-2")
    assert await cluster.next() == PeerPodIpUpdate(gone=[group])


async def test_namespaces_are_selected_by_their_labels(cluster: Cluster) -> None:
    await cluster.put(NAMESPACES, "", "b", labels={"kind": "other"})
    status = {"podIPs": [{"ip": "10.240.3.2"}]}
    await cluster.put(PODS, "b", "x", spec={"containers": [{"name": "a"}]}, status=status)
    selector = {"namespaceSelector": {"matchLabels": {"kind": "other"}}}
    (group,) = await cluster.policy("p", {"from": [selector]})
    assert (await cluster.next()).added == {group: ["10.240.3.2"]}
    await cluster.put(NAMESPACES, "", "b")
    assert (await cluster.next()).removed == {group: ["10.240.3.2"]}


async def test_a_named_port_can_have_other_numbers(cluster: Cluster) -> None:
    """Each pod says which number it has."""
    (group,) = await cluster.policy("p", {"ports": [{"port": "http", "protocol": "TCP"}]})
    assert (await cluster.next()).added == {group: ["10.240.1.2 . 6 . 8080"]}


async def test_a_policy_costs_work_in_proportion_to_the_pods() -> None:
    """Each one made all nodes match all their pods against all policies."""

    async def calls(size: int) -> int:
        async with embedded() as store, AsyncExitStack() as stack:
            caches = WatchCacheManager(store)
            publisher = NetworkPolicyPeerIpPublisher(caches)
            clusters = []
            for name in map(str, range(size)):
                lines = publisher.stream_peer_ip_updates(name)
                stack.push_async_callback(lines.aclose)
                cluster, selector = Cluster(store, lines), {"matchLabels": {"app": name}}
                await cluster.pod(name, f"10.240.{name}.2", node=name)
                await cluster.policy(name, podSelector=selector)
                clusters.append(cluster)
            # Only now, so that no event of these writes is pending during the count.
            for component in (caches, publisher):
                stack.push_async_callback(cancel_and_wait, asyncio.create_task(component.run()))
            for cluster in clusters:
                await cluster.next()

            async def add_policy() -> None:
                await cluster.policy("new", {"from": [WEB]}, podSelector=selector)
                await cluster.next()

            return await calls_on_loop(add_policy)

    assert await calls(100) < 4 * await calls(25)
