"""Tells agents which addresses the policies of their pods mean, as long as they listen.

It follows all pods from the first agent on.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING, Final

import msgspec

from decube.kit.errors import Compacted, Invalid
from decube.kit.portions import in_portions
from decube.model.label_selector import read_selector
from decube.model.selector import EVERYTHING, Selector
from decube.parts.orchestrator.apiserver.policy_addresses.groups import (
    PodGroupIndex,
    PodInfo,
    Subscriber,
)
from decube.parts.orchestrator.model.kinds import NAMESPACES, NETWORK_POLICIES, PODS
from decube.parts.orchestrator.policies.rules import groups_of

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, Iterable

    from decube.objects.cache_entries import Entry
    from decube.parts.orchestrator.model.kinds import ResourceKind
    from decube.parts.orchestrator.model.metadata import ObjectKey
    from decube.parts.orchestrator.policies.protocol import PodGroup
    from decube.parts.orchestrator.registry.cache.watch_caches import WatchCaches
    from decube.parts.orchestrator.registry.storage.selection import ObjectView
    from decube.store.types import Revision

_FINISHED: Final = ("Succeeded", "Failed")
_ALIVE_S: Final = 15.0
_AT_ONCE: Final = 200
"""How many objects are read before other requests get their turn."""


class _Port(msgspec.Struct, rename="camel"):
    container_port: int
    name: str = ""
    protocol: str = "TCP"


class _Container(msgspec.Struct, rename="camel"):
    ports: tuple[_Port, ...] = ()
    restart_policy: str = ""


class _Spec(msgspec.Struct, rename="camel"):
    host_network: bool = False
    containers: tuple[_Container, ...] = ()
    init_containers: tuple[_Container, ...] = ()


class _Address(msgspec.Struct):
    ip: str = ""


class _Status(msgspec.Struct):
    phase: str = ""
    addresses: tuple[_Address, ...] = msgspec.field(default=(), name="podIPs")


class _Stored(msgspec.Struct):
    spec: _Spec = msgspec.field(default_factory=_Spec)
    status: _Status = msgspec.field(default_factory=_Status)


_POD: Final = msgspec.json.Decoder(_Stored)


class PolicyAddressPublisher:
    """The groups that agents need. `run` keeps them up to date."""

    def __init__(self, feeds: WatchCaches) -> None:
        self._feeds = feeds
        self._groups = PodGroupIndex()
        self._policies: dict[str, dict[str, tuple[Selector, frozenset[PodGroup]]]] = {}
        self._readers: set[Subscriber] = set()
        self._is_needed = asyncio.Event()
        self._is_ready = asyncio.Event()

    async def run(self) -> None:
        """Follow the cluster until cancelled."""
        await self._is_needed.wait()
        while True:
            self._restart()
            try:
                await self._follow_all()
            except* Compacted:
                pass  # changes are missing

    def _restart(self) -> None:
        """Begin with nothing. Agents get everything again."""
        self._is_ready.clear()
        for reader in self._readers:
            reader.is_over = True
            reader.has_news.set()
        self._readers.clear()
        self._groups, self._policies = PodGroupIndex(), {}

    async def lines(self, node: str) -> AsyncGenerator[bytes]:
        """Yield `Changes` for the agent of a node. An empty line shows that the server is alive."""
        self._is_needed.set()
        yield b"\n"
        await self._is_ready.wait()
        reader = Subscriber(node)
        self._readers.add(reader)
        try:
            self._plan(reader)
            first = reader.take()
            first.is_first = True
            yield msgspec.json.encode(first) + b"\n"
            del first
            while not reader.is_over:
                line = b"\n"
                with suppress(TimeoutError):
                    async with asyncio.timeout(_ALIVE_S):
                        await reader.has_news.wait()
                    line = msgspec.json.encode(reader.take()) + b"\n"
                yield line
        finally:
            if reader in self._readers:
                self._readers.remove(reader)
                self._groups.need(reader, frozenset())

    async def _follow_all(self) -> None:
        """Read all objects, and then their changes. Raises `Compacted`, in a group."""
        seen = {}
        for kind in (NAMESPACES, NETWORK_POLICIES, PODS):
            cache = self._feeds.of(kind).cache
            await cache.wait_until_loaded()
            seen[kind] = cache.revision
            await self._see(kind, [entry.row.key for entry in cache.entries()])
        async with asyncio.TaskGroup() as tasks:
            for kind, revision in seen.items():
                name = f"policies-{kind.resource}"
                tasks.create_task(self._follow(kind, revision), name=name)
            self._is_ready.set()

    async def _follow(self, kind: ResourceKind, seen: Revision) -> None:
        async for events in self._feeds.of(kind).cache.watch(seen):
            entries = (event.after or event.before for event in events)
            await self._see(kind, [entry.row.key for entry in entries if entry is not None])

    async def _see(self, kind: ResourceKind, keys: Iterable[bytes]) -> None:
        """Take over objects as they are now, which can be newer than the change."""
        cache = self._feeds.of(kind).cache
        async for portion in in_portions(dict.fromkeys(keys), _AT_ONCE):
            for key in portion:
                self._see_one(kind, kind.parse_key(key), cache.get(key))

    def _see_one(
        self, kind: ResourceKind, place: ObjectKey, entry: Entry[ObjectView] | None
    ) -> None:
        if kind is PODS:
            self._see_pod(place, entry)
        elif kind is NETWORK_POLICIES:
            self._see_policy(place, entry)
        else:
            self._groups.set_namespace(place[1], None if entry is None else entry.view.labels)

    def _see_pod(self, place: ObjectKey, entry: Entry[ObjectView] | None) -> None:
        after = None if entry is None else _pod(entry)
        before = self._groups.set_pod(place, after)
        if before and after and (before.node, before.labels) == (after.node, after.labels):
            return
        nodes = {pod.node for pod in (before, after) if pod is not None}
        for reader in self._readers:
            if reader.node in nodes:
                self._plan(reader)

    def _see_policy(self, place: ObjectKey, entry: Entry[ObjectView] | None) -> None:
        namespace, name = place
        known = self._policies.setdefault(namespace, {})
        before = known.pop(name, None)
        if entry is not None:
            known[name] = _policy(entry)
        elif not known:
            del self._policies[namespace]
        if known.get(name) != before:
            for reader in self._readers:
                if namespace in reader.namespaces:
                    self._plan(reader)

    def _plan(self, reader: Subscriber) -> None:
        """Let a reader have the groups of all policies that select a pod of its node."""
        needed: set[PodGroup] = set()
        namespaces = set()
        for entry in self._feeds.of(PODS).cache.select("node", reader.node):
            namespace = entry.view.metadata.namespace
            namespaces.add(namespace)
            for selector, groups in self._policies.get(namespace, {}).values():
                if selector.matches(entry.view.labels):
                    needed |= groups
        reader.namespaces = frozenset(namespaces)
        self._groups.need(reader, frozenset(needed))


def _pod(entry: Entry[ObjectView]) -> PodInfo | None:
    """Return what matters of a stored pod. None: another program has stored something else."""
    try:
        found = _POD.decode(entry.row.value)
    except msgspec.DecodeError:
        return None
    spec, addresses = found.spec, [one.ip for one in found.status.addresses if ":" not in one.ip]
    if spec.host_network or found.status.phase in _FINISHED:
        addresses = []
    sidecars = (one for one in spec.init_containers if one.restart_policy == "Always")
    ports = (port for one in (*spec.containers, *sidecars) for port in one.ports if port.name)
    return PodInfo(
        entry.view.labels,
        entry.view.spec.node_name,
        tuple(filter(None, addresses)),
        tuple((port.name, port.protocol, port.container_port) for port in ports),
    )


def _policy(entry: Entry[ObjectView]) -> tuple[Selector, frozenset[PodGroup]]:
    """Return the pods of a stored policy, and the groups that it refers to."""
    policy = msgspec.json.decode(entry.row.value)
    try:
        selector = read_selector(policy["spec"].get("podSelector") or {})
    except Invalid:
        return EVERYTHING, frozenset()
    return selector, groups_of(policy)
