"""Controllers with a store, without nodes: a function plays the part of the agents."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from contextlib import asynccontextmanager, suppress
from typing import TYPE_CHECKING, Any, cast

from tests.support.orchestrator.token_key import shared_token_key
from tests.support.store.backends import embedded
from tests.support.waiting import WAIT_S_MAX

from decube.apiserver.aggregation.aggregator import Aggregator
from decube.apiserver.identity.cluster import ClusterIdentity, derive_cluster_ca
from decube.apiserver.identity.ingress import IngressIdentity
from decube.apiserver.identity.signers import UserCertificateSigner
from decube.controllers.api_server import new_api_server_controllers
from decube.controllers.config import ControllerConfig
from decube.controllers.manager import new_controllers
from decube.controllers.runtime.controller import AnyController, Controller
from decube.controllers.runtime.runner import controller_task_factories
from decube.controllers.runtime.snapshot import CachedObject, CacheSnapshot
from decube.kit.clock import SystemClock
from decube.kit.ids import RandomIds
from decube.kube.errors import StatusError
from decube.kube.kinds import PODS, ResourceKind, built_in_kind
from decube.kube.usage.reports import ResourceUsageCache
from decube.model.timestamps import rfc3339
from decube.objects.cache_storage import Entries, Entry
from decube.reconcile.supervisor import Supervisor
from decube.registry.cache.listers import ObjectLister
from decube.registry.cache.watch_cache import index_functions_of_kind
from decube.registry.cache.watch_caches import WatchCacheManager
from decube.registry.options import DeleteOptions, WriteOptions
from decube.registry.service import Registry
from decube.registry.storage.rows import encode_for_storage
from decube.registry.storage.selection import IndexedObjectFields, decode_indexed_fields
from decube.store.types import KeyValue, Revision

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable, Iterator
    from datetime import datetime

    from decube.kube.metadata import Object
    from decube.registry.webhooks.service_resolver import PodTunnelDialer
    from decube.store.protocol import Store

NAMESPACES = built_in_kind("v1", "Namespace")
type Json = Any
"""A fixture written as JSON. It may be incomplete, and stands in for the type of any kind."""
_SECRET = "x" * 32


def new_aggregator(caches: WatchCacheManager, tunnels: PodTunnelDialer | None = None) -> Aggregator:
    """Return an aggregator with the secret of `all_controllers`."""
    listers = ObjectLister(caches.store, caches, SystemClock(), tunnels)
    return Aggregator(caches, listers, ClusterIdentity(_SECRET), SystemClock())


def all_controllers(
    caches: WatchCacheManager, aggregator: Aggregator | None = None, pool: tuple[str, ...] = ()
) -> list[AnyController]:
    """Return all controllers of a server that has no address and no usage reports."""
    config = ControllerConfig(
        ca_certificate="",
        token_key=shared_token_key(),
        user_certificates=UserCertificateSigner(derive_cluster_ca(_SECRET).signer),
        api_servers=tuple,
        fence_store=caches.store,
        load_balancer_pool=pool,
        ingress_identity=IngressIdentity(ClusterIdentity(_SECRET)),
        usage=ResourceUsageCache(SystemClock()),
        aggregator=aggregator or new_aggregator(caches),
    )
    return new_api_server_controllers(caches, config) + new_controllers(caches, config)


def planning_controllers(caches: WatchCacheManager) -> list[Controller[Any]]:
    """Return the controllers that have a `plan` method."""
    return [
        controller for controller in all_controllers(caches) if isinstance(controller, Controller)
    ]


class Cluster:
    """The objects of a running control plane. Everything is in the namespace `default`."""

    def __init__(self, registry: Registry, caches: WatchCacheManager) -> None:
        self.registry = registry
        self.caches = caches
        self.supervisor = Supervisor(SystemClock())
        self.status: Callable[[Object], Object | None] = running
        """Returns the status that a pod gets; None if it stays as it is."""
        self.start: Callable[[], asyncio.Task[None]]
        self.controllers: asyncio.Task[None]

    async def create(self, kind: ResourceKind, item: Object) -> Object:
        """Create an object."""
        metadata = {"namespace": "default", **item["metadata"]}
        made = await self.registry.create(kind, {**item, "metadata": metadata}, WriteOptions())
        return await self._seen(kind, made)

    async def _seen(self, kind: ResourceKind, item: Object) -> Object:
        """Return a written object when `all` has it."""
        revision = Revision(int(item["metadata"]["resourceVersion"]))
        await self.caches.for_kind(kind).cache.wait_until(revision)
        return item

    async def get(self, kind: ResourceKind, name: str) -> Object:
        """Return an object."""
        return await self.registry.get(kind, "default", name)

    async def change(
        self, kind: ResourceKind, name: str, change: Callable[[Object], object], part: str = ""
    ) -> Object:
        """Change an object in place."""

        def changed(item: Object) -> Object:
            change(item)
            return item

        options = WriteOptions(subresource=part)
        found = await self.registry.update(kind, ("default", name), changed, options)
        return await self._seen(kind, found)

    async def delete(self, kind: ResourceKind, name: str, policy: str = "Background") -> None:
        """Delete an object."""
        options = DeleteOptions(propagation_policy=policy)
        item, _ = await self.registry.delete(kind, "default", name, options)
        await self._seen(kind, item)

    def all(self, kind: ResourceKind) -> list[Object]:
        """Return all objects of a kind, as controllers see them."""
        return list(
            CacheSnapshot(
                lambda cached_kind: self.caches.for_kind(cached_kind).cache, SystemClock().now()
            ).list_all_objects(kind)
        )

    async def until(self, holds: Callable[[], object], what: str) -> None:
        """Wait for a state of the objects."""
        try:
            async with asyncio.timeout(WAIT_S_MAX):
                while not holds():  # noqa: ASYNC110 - there are many caches
                    await asyncio.sleep(0.01)
        except TimeoutError:
            raise AssertionError(f"timeout: {what}") from None

    async def until_settled(self) -> None:
        """Wait until all pods run and no controller wants to change anything."""

        def is_settled() -> bool:
            snapshot = CacheSnapshot(
                lambda kind: self.caches.for_kind(kind).cache, SystemClock().now()
            )
            return all(self.status(pod) is None for pod in self.all(PODS)) and not any(
                controller.plan(item, snapshot).steps
                for controller in planning_controllers(self.caches)
                for item in snapshot.list_all_objects(controller.kind)
            )

        await self.until(is_settled, "no controller has steps left")

    async def restart(self) -> None:
        """Stop the controllers at any moment, and start new ones that know nothing."""
        self.controllers.cancel()
        await asyncio.wait([self.controllers])
        self.controllers = self.start()

    async def run_pods(self) -> None:
        """Do what agents do: start pods, and remove deleted ones."""
        cache = self.caches.for_kind(PODS).cache
        await cache.wait_until_loaded()
        async for events in cache.watch(cache.revision):
            for event in events:
                if event.after is not None:
                    await self._serve(event.after)

    async def _serve(self, entry: Entry[IndexedObjectFields]) -> None:
        snapshot = CacheSnapshot(lambda kind: self.caches.for_kind(kind).cache, SystemClock().now())
        pod = cast("Object", snapshot.decode_full_object(CachedObject(PODS, entry)))
        name = pod["metadata"]["name"]
        with suppress(StatusError):
            if pod["metadata"].get("deletionTimestamp"):
                now = DeleteOptions(grace_period_seconds=0)
                await self.registry.delete(PODS, "default", name, now)
            elif (status := self.status(pod)) is not None and status != pod.get("status"):
                await self.change(PODS, name, lambda item: item.update(status=status), "status")


def running(pod: Object) -> Object | None:
    """Return the status of a pod that is ready; None if it is already."""
    if pod.get("status", {}).get("phase", "Pending") != "Pending":
        return None
    now = rfc3339(SystemClock().now())
    ready = {"type": "Ready", "status": "True", "lastTransitionTime": now}
    return {"phase": "Running", "conditions": [ready]}


@asynccontextmanager
async def cluster(
    wrapped: Callable[[Store], Any] = lambda store: store,
) -> AsyncIterator[Cluster]:
    """Run all controllers and an agent, on an embedded store that a test can wrap."""
    async with embedded() as opened:
        store = wrapped(opened)
        registry, caches = Registry(store, SystemClock(), RandomIds()), WatchCacheManager(store)
        namespace = {"metadata": {"name": "default"}, "spec": {"finalizers": ["kubernetes"]}}
        await registry.create(NAMESPACES, namespace, WriteOptions())
        found = Cluster(registry, caches)

        async def control() -> None:
            own = WatchCacheManager(store)
            async with asyncio.TaskGroup() as group:
                group.create_task(own.run(), name="controller-caches")
                started = controller_task_factories(
                    all_controllers(own), registry, own, SystemClock()
                )
                group.create_task(found.supervisor.run(started), name="control")

        async with asyncio.TaskGroup() as group:
            found.start = lambda: group.create_task(control(), name="controllers")
            found.controllers = found.start()
            tasks = [
                group.create_task(caches.run(), name="caches"),
                group.create_task(caches.owner_graph.run(), name="owner-graph"),
                group.create_task(found.run_pods(), name="agent"),
            ]
            for controller in planning_controllers(caches):
                for kind in controller.required_cache_kinds():
                    await caches.for_kind(kind).cache.wait_until_loaded()
            yield found
            assert not found.supervisor.problems()
            for task in (*tasks, found.controllers):
                task.cancel()


class _Objects(Entries[IndexedObjectFields]):
    """Objects as a cache has them."""

    def __init__(self) -> None:
        super().__init__()
        self.unreadable: dict[bytes, str] = {}

    def entries(self) -> Iterator[Entry[IndexedObjectFields]]:
        return iter(self)


def snapshot_of(now: datetime, *items: Object, last_rejection: str = "") -> CacheSnapshot:
    """Return a snapshot with these objects, for planning functions."""
    return CacheSnapshot(indexers_of(*items).__getitem__, now, last_rejection)


def indexers_of(*items: Object) -> defaultdict[ResourceKind, _Objects]:
    """Return caches with these objects, which several snapshots can share."""
    found: defaultdict[ResourceKind, _Objects] = defaultdict(_Objects)
    for number, item in enumerate(items, 1):
        kind, metadata = built_in_kind(item["apiVersion"], item["kind"]), item["metadata"]
        key = kind.key(metadata.get("namespace", ""), metadata["name"])
        revision = Revision(number)
        row = KeyValue(key, encode_for_storage(kind, item), revision, revision, 1)
        view = decode_indexed_fields(row)
        indexed = tuple(
            (name, value)
            for name, of in index_functions_of_kind(kind).items()
            for value in of(view)
        )
        found[kind].add(Entry(row, view, indexed))
    return found
