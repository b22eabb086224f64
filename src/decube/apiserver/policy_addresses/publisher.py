"""Streams to each agent the pod IPs that the NetworkPolicies of its pods refer to.

Pods, namespaces and policies are watched only once the first agent has connected.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING, Final

import msgspec

from decube.apiserver.policy_addresses.groups import (
    NetworkPolicyPeerIpIndex,
    NetworkPolicyPeerIpSubscription,
    NetworkPolicyPeerPod,
)
from decube.kit.errors import Compacted, Invalid
from decube.kit.tasks import cooperative_batches
from decube.kube.kinds import NAMESPACES, NETWORK_POLICIES, PODS, ResourceKind
from decube.kube.pods import SIDECAR_RESTART_POLICY, TERMINAL_PHASES
from decube.kube.policies.rules import peer_pod_selectors
from decube.model.selector import EVERYTHING, Selector, read_selector
from decube.registry.storage.containerless_pods import is_record

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, Iterable

    from decube.kube.metadata import ObjectKey
    from decube.kube.policies.protocol import PeerPodSelector
    from decube.objects.cache_history import CacheWatch
    from decube.objects.cache_storage import Entry
    from decube.registry.cache.watch_caches import WatchCacheManager
    from decube.registry.storage.selection import IndexedObjectFields

_HEARTBEAT_S: Final = 15.0
_POD_BATCH_SIZE: Final = 200
"""The pods to index before yielding. A single policy or namespace can affect more than that."""
_NODE_BATCH_SIZE: Final = 10


class _ContainerPort(msgspec.Struct, rename="camel"):
    container_port: int
    name: str = ""
    protocol: str = "TCP"


class _PartialContainer(msgspec.Struct, rename="camel"):
    ports: tuple[_ContainerPort, ...] = ()
    restart_policy: str = ""


class _PartialPodSpec(msgspec.Struct, rename="camel"):
    host_network: bool = False
    containers: tuple[_PartialContainer, ...] = ()
    init_containers: tuple[_PartialContainer, ...] = ()


class _PodIP(msgspec.Struct):
    ip: str = ""


class _PartialPodStatus(msgspec.Struct):
    phase: str = ""
    pod_ips: tuple[_PodIP, ...] = msgspec.field(default=(), name="podIPs")


class _PartialPod(msgspec.Struct):
    spec: _PartialPodSpec = msgspec.field(default_factory=_PartialPodSpec)
    status: _PartialPodStatus = msgspec.field(default_factory=_PartialPodStatus)


_POD_DECODER: Final = msgspec.json.Decoder(_PartialPod)


class NetworkPolicyPeerIpPublisher:
    """Computes the pod IPs that NetworkPolicy peers select, and streams them to node agents."""

    def __init__(self, caches: WatchCacheManager) -> None:
        self._caches = caches
        self._index = NetworkPolicyPeerIpIndex()
        self._policies: dict[str, dict[str, tuple[Selector, frozenset[PeerPodSelector]]]] = {}
        self._subscribers: set[NetworkPolicyPeerIpSubscription] = set()
        self._has_subscriber = asyncio.Event()
        self._has_synced = asyncio.Event()

    async def run(self) -> None:
        """Keep the pod IPs of all NetworkPolicy peers up to date until cancelled."""
        await self._has_subscriber.wait()
        while True:
            self._clear_index_and_close_streams()
            with suppress(Compacted):  # events were missed: start over
                await self._list_and_watch()

    def _clear_index_and_close_streams(self) -> None:
        """Forget all pods and policies, and close the agents' streams so that they resync."""
        self._has_synced.clear()
        for subscriber in self._subscribers:
            subscriber.is_closed = True
            subscriber.has_update.set()
        self._subscribers.clear()
        self._index, self._policies = NetworkPolicyPeerIpIndex(), {}

    async def stream_peer_ip_updates(self, node: str) -> AsyncGenerator[bytes]:
        """Stream changes of NetworkPolicy peer IPs to a node as JSON lines, with heartbeats."""
        self._has_subscriber.set()
        yield b"\n"
        await self._has_synced.wait()
        subscriber = NetworkPolicyPeerIpSubscription(node)
        self._subscribers.add(subscriber)
        try:
            self._subscribe_node_to_policy_peers(subscriber)
            snapshot = subscriber.pop_queued_ip_changes()
            snapshot.is_first = True
            yield msgspec.json.encode(snapshot) + b"\n"
            del snapshot
            while not subscriber.is_closed:
                line = b"\n"
                with suppress(TimeoutError):
                    async with asyncio.timeout(_HEARTBEAT_S):
                        await subscriber.has_update.wait()
                    line = msgspec.json.encode(subscriber.pop_queued_ip_changes()) + b"\n"
                yield line
        finally:
            if subscriber in self._subscribers:
                self._subscribers.remove(subscriber)
                self._index.subscribe(subscriber, frozenset())

    async def _list_and_watch(self) -> None:
        """List and watch pods, namespaces and NetworkPolicies to keep the peer IPs current.

        Raises `Compacted`, in an `ExceptionGroup`, if a watch's resourceVersion has expired.
        """
        watches = {}
        for kind in (NAMESPACES, NETWORK_POLICIES, PODS):
            cache = self._caches.for_kind(kind).cache
            await cache.wait_until_loaded()
            watches[kind] = cache.watch(cache.revision)
            await self._index_cached_objects(kind, [entry.row.key for entry in cache.entries()])
        async with asyncio.TaskGroup() as tasks:
            for kind, watch in watches.items():
                name = f"policies-{kind.resource}"
                tasks.create_task(self._watch_and_index_kind(kind, watch), name=name)
            self._has_synced.set()

    async def _watch_and_index_kind(
        self, kind: ResourceKind, watch: CacheWatch[IndexedObjectFields]
    ) -> None:
        async for events in watch:
            entries = (event.after or event.before for event in events)
            await self._index_cached_objects(
                kind, [entry.row.key for entry in entries if entry is not None]
            )

    async def _index_cached_objects(self, kind: ResourceKind, store_keys: Iterable[bytes]) -> None:
        """Update the NetworkPolicy peer index with the cached versions of the given objects."""
        cache = self._caches.for_kind(kind).cache
        nodes: set[str] = set()
        async for batch in cooperative_batches(
            dict.fromkeys(store_keys), _POD_BATCH_SIZE if kind is PODS else 1
        ):
            for key in batch:
                nodes |= self._index_object(kind, kind.parse_key(key), cache.get(key))
        if nodes:
            await self._update_subscriptions_of_nodes(nodes)

    def _index_object(
        self, kind: ResourceKind, key: ObjectKey, entry: Entry[IndexedObjectFields] | None
    ) -> set[str]:
        """Index a changed object, and return the nodes that may need other peers now."""
        if kind is PODS:
            return self._index_pod(key, entry)
        if kind is NETWORK_POLICIES:
            return self._index_network_policy(key, entry)
        self._index.set_namespace_labels(key[1], None if entry is None else entry.view.labels)
        return set()

    def _index_pod(self, key: ObjectKey, entry: Entry[IndexedObjectFields] | None) -> set[str]:
        new = None if entry is None else _decode_policy_peer_pod(entry)
        old = self._index.set_pod(key, new)
        if old and new and (old.node, old.labels) == (new.node, new.labels):
            return set()
        return {pod.node for pod in (old, new) if pod is not None}

    def _index_network_policy(
        self, key: ObjectKey, entry: Entry[IndexedObjectFields] | None
    ) -> set[str]:
        namespace, name = key
        policies = self._policies.setdefault(namespace, {})
        old = policies.pop(name, None)
        if entry is not None:
            policies[name] = _decode_network_policy_selectors(entry)
        elif not policies:
            del self._policies[namespace]
        if (new := policies.get(name)) == old:
            return set()
        return {
            pod.node
            for selector, _ in filter(None, (old, new))
            for pod in self._index.pods_in_namespace(namespace)
            if selector.matches(pod.labels)
        }

    async def _update_subscriptions_of_nodes(self, nodes: set[str]) -> None:
        affected = [subscriber for subscriber in self._subscribers if subscriber.node in nodes]
        async for batch in cooperative_batches(affected, _NODE_BATCH_SIZE):
            for subscriber in self._subscribers.intersection(batch):  # Some may have disconnected.
                self._subscribe_node_to_policy_peers(subscriber)

    def _subscribe_node_to_policy_peers(self, subscriber: NetworkPolicyPeerIpSubscription) -> None:
        """Subscribe an agent to the peers of all NetworkPolicies that select a pod on its node."""
        needed: set[PeerPodSelector] = set()
        for entry in self._caches.for_kind(PODS).cache.select("node", subscriber.node):
            namespace = entry.view.metadata.namespace
            for selector, groups in self._policies.get(namespace, {}).values():
                if selector.matches(entry.view.labels) and not is_record(entry.row.value):
                    needed |= groups
        self._index.subscribe(subscriber, frozenset(needed))


def _decode_policy_peer_pod(entry: Entry[IndexedObjectFields]) -> NetworkPolicyPeerPod | None:
    """Decode the pod fields that NetworkPolicies depend on; None for a malformed pod."""
    try:
        pod = _POD_DECODER.decode(entry.row.value)
    except msgspec.DecodeError:
        return None
    spec, status = pod.spec, pod.status
    ips = [pod_ip.ip for pod_ip in status.pod_ips]
    if spec.host_network or status.phase in TERMINAL_PHASES:
        ips = []
    sidecars = (
        init for init in spec.init_containers if init.restart_policy == SIDECAR_RESTART_POLICY
    )
    containers = (*spec.containers, *sidecars)
    ports = (port for container in containers for port in container.ports if port.name)
    return NetworkPolicyPeerPod(
        entry.view.labels,
        entry.view.spec.node_name,
        tuple(filter(None, ips)),
        tuple((port.name, port.protocol, port.container_port) for port in ports),
    )


def _decode_network_policy_selectors(
    entry: Entry[IndexedObjectFields],
) -> tuple[Selector, frozenset[PeerPodSelector]]:
    """Return the `podSelector` of a stored NetworkPolicy, and the pod selectors of its peers."""
    policy = msgspec.json.decode(entry.row.value)
    try:
        selector = read_selector(policy["spec"].get("podSelector") or {})
    except Invalid:
        return EVERYTHING, frozenset()
    return selector, peer_pod_selectors(policy)
