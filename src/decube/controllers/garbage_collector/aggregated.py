"""Lets the garbage collector read and write the objects of extension API servers.

An informer for each kind copies their metadata into the owner graph. It can lag behind without
bound, so the absence of an owner is confirmed by a live read before anything is deleted for it.
"""

from __future__ import annotations

import asyncio
from contextlib import aclosing, suppress
from typing import TYPE_CHECKING, Final, NamedTuple

import msgspec

from decube.apiserver.aggregation.client import stream_body
from decube.client.http_client import split_lines
from decube.controllers.runtime.plan import DeleteStep, Step, UpdateStep
from decube.kit.backoff import Backoff, BackoffPolicy
from decube.kit.tasks import cancel_and_wait
from decube.kube.errors import StatusError
from decube.kube.metadata import Object
from decube.objects.cache_storage import Entry
from decube.registry.cache.aggregated_objects import is_aggregated_api_object_key
from decube.registry.cache.owner_graph import GraphNode, OwnerEdge, OwnerGraph
from decube.store.types import KeyValue, Revision

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, Callable, Iterable

    from decube.apiserver.aggregation.aggregator import Aggregator
    from decube.apiserver.aggregation.extension_server import ExtensionServer
    from decube.kit.clock import Clock
    from decube.kube.kinds import ResourceKind
    from decube.reconcile.informer import EntryChange

    ChangeHandler = Callable[[Iterable[EntryChange[GraphNode]]], None]

_METADATA: Final = "application/json;as=PartialObjectMetadata{};g=meta.k8s.io;v=v1,application/json"
_PAGE_SIZE: Final = "500"
_WATCH_S: Final = 300
_WATCH_SLACK_S: Final = 30
_DISCOVERY_POLL_S: Final = 1.0
_FIRST_LIST_S_MAX: Final = 20.0
_RETRIES: Final = BackoffPolicy(initial_s=1.0, max_s=30.0)


class ObjectMetadata(msgspec.Struct, rename="camel"):
    """The `ObjectMeta` or `ListMeta` fields that the garbage collector needs."""

    name: str = ""
    namespace: str = ""
    uid: str = ""
    resource_version: str = ""
    owner_references: tuple[OwnerEdge, ...] | None = None
    finalizers: tuple[str, ...] | None = None
    deletion_timestamp: str | None = None
    continue_token: str = msgspec.field(default="", name="continue")

    def to_owner_graph_node(self) -> GraphNode:
        """Convert an object's metadata to a node of the garbage collector's owner graph."""
        owners, finalizers = self.owner_references or (), self.finalizers or ()
        return GraphNode(
            self.uid, self.namespace, owners, finalizers, bool(self.deletion_timestamp)
        )


class _PartialObjectMetadata(msgspec.Struct):
    metadata: ObjectMetadata = msgspec.field(default_factory=ObjectMetadata)


class _PartialObjectMetadataList(_PartialObjectMetadata):
    items: list[_PartialObjectMetadata] | None = None


class _WatchEvent(msgspec.Struct):
    type: str
    object: _PartialObjectMetadata


class AggregatedResourceClient(NamedTuple):
    """A client for one resource of an aggregated API server. All methods raise `StatusError`."""

    server: ExtensionServer
    kind: ResourceKind

    async def list_metadata(self, namespace: str = "") -> tuple[list[ObjectMetadata], str]:
        """List the objects' metadata in one or all namespaces, with the `resourceVersion`."""
        objects: list[ObjectMetadata] = []
        query = {"limit": _PAGE_SIZE}
        while True:
            path = self.server.object_path(self.kind.resource, namespace, **query)
            page = await self.server.request_json(
                "GET", path, _PartialObjectMetadataList, accept=_METADATA.format("List")
            )
            objects += (item.metadata for item in page.items or ())
            if page.metadata.continue_token in ("", query.get("continue")):
                return objects, page.metadata.resource_version
            query["continue"] = page.metadata.continue_token

    async def watch_metadata(self, resource_version: str) -> AsyncGenerator[_WatchEvent]:
        """Yield metadata-only watch events after a `resourceVersion`, until the watch times out."""
        query = {
            "watch": "true",
            "allowWatchBookmarks": "true",
            "resourceVersion": resource_version,
            "timeoutSeconds": str(_WATCH_S),
        }
        path = self.server.object_path(self.kind.resource, "", **query)
        async with self.server.watch(path, _METADATA.format("")) as response:
            async for lines in split_lines(stream_body(response)):
                for line in lines:
                    yield msgspec.json.decode(line, type=_WatchEvent)

    async def fetch_owner_graph_node(self, namespace: str, name: str) -> GraphNode | None:
        """Fetch an object's owner graph node from its API server, or None if it is not found."""
        path = self.server.object_path(self.kind.resource, namespace, name)
        try:
            found = await self.server.request_json(
                "GET", path, _PartialObjectMetadata, accept=_METADATA.format("")
            )
        except StatusError as error:
            if error.reason == "NotFound" and error.details.get("name"):
                return None
            raise
        return found.metadata.to_owner_graph_node()

    async def delete(
        self, namespace: str, name: str, policy: str, preconditions: dict[str, str]
    ) -> None:
        """Delete an object on an aggregated API server, omitting empty preconditions."""
        options = {
            "kind": "DeleteOptions",
            "apiVersion": "v1",
            "propagationPolicy": policy,
            "preconditions": {field: value for field, value in preconditions.items() if value},
        }
        path = self.server.object_path(self.kind.resource, namespace, name)
        await self.server.request_json("DELETE", path, msgspec.Raw, options)

    async def patch_owners_and_finalizers(self, step: UpdateStep[Object]) -> None:
        """Patch the owner references and finalizers of an object on an aggregated API server."""
        path = self.server.object_path(self.kind.resource, step.namespace, step.name)
        current = await self.server.request_json("GET", path, Object, accept=_METADATA.format(""))
        if (changed := step.mutate(current)) != current:
            fields = ("resourceVersion", "ownerReferences", "finalizers")
            patch = {"metadata": {field: changed["metadata"].get(field) for field in fields}}
            await self.server.request_json("PATCH", path, msgspec.Raw, patch)


def aggregated_resource_clients(
    servers: Iterable[ExtensionServer], *verbs: str
) -> dict[str, AggregatedResourceClient]:
    """Return a client for each aggregated API resource that supports these verbs.

    Uses each resource's preferred version. The result is keyed by storage key prefix.
    """
    ranked = sorted(servers, key=lambda server: (server.is_available, server.priority.version))
    return {
        kind.key_prefix: AggregatedResourceClient(server, kind)
        for server in ranked
        for kind in server.kinds_supporting_verbs(*verbs)
    }


class AggregatedObjectMonitor:
    """Feeds objects of aggregated APIs into the owner graph, like `GraphBuilder`'s monitors."""

    def __init__(
        self, aggregator: Aggregator, graph: OwnerGraph, handle: ChangeHandler, clock: Clock
    ) -> None:
        self._aggregator = aggregator
        self._graph = graph
        self._handle = handle
        self._clock = clock
        self._kinds: dict[str, AggregatedResourceClient] = {}
        self._informers: dict[str, asyncio.Task[None]] = {}
        self._listing_since_s: float | None = None

    async def run(self) -> None:
        """Start and stop informers as discovery changes, until cancelled."""
        try:
            async with asyncio.TaskGroup() as tasks:
                while True:
                    await self._start_and_stop_informers(tasks)
                    await self._clock.sleep(_DISCOVERY_POLL_S)
        finally:
            for prefix in list(self._graph.aggregated.kinds):
                self._remove_kind_from_owner_graph(prefix)

    def is_initial_list_pending(self) -> bool:
        """Return whether an informer of an available aggregated API has yet to do its first list.

        Returns False after a timeout, so that a slow server cannot block deletions forever.
        """
        now_s = self._clock.monotonic_s()
        if self._are_aggregated_informers_synced():
            self._listing_since_s = None
            return False
        if self._listing_since_s is None:
            self._listing_since_s = now_s
        return now_s - self._listing_since_s < _FIRST_LIST_S_MAX

    async def are_cached_owners_up_to_date(self, node: GraphNode) -> bool:
        """Return whether an object's cached owners from aggregated APIs match a live read."""
        for owner in node.owners:
            key = self._graph.storage_key_of_owner(owner, node.namespace)
            if key is not None and is_aggregated_api_object_key(key):
                kind = self._graph.kind_of_storage_key(key)
                live = await self._kinds[kind.key_prefix].fetch_owner_graph_node(
                    *kind.parse_key(key)
                )
                entry = self._graph.get(key)
                if live != (entry and entry.view):
                    return False
        return True

    async def send_api_write(self, step: Step, resource_version: str) -> None:
        """Send an update or a conditional delete to an aggregated API. Raises `StatusError`."""
        remote = self._kinds.get(step.kind.key_prefix)
        if remote is None:
            raise StatusError("NotFound", f"{step.kind.group_resource} is no longer served")
        if isinstance(step, UpdateStep):
            await remote.patch_owners_and_finalizers(step)
        elif isinstance(step, DeleteStep):
            preconditions = {"uid": step.uid, "resourceVersion": resource_version}
            await remote.delete(step.namespace, step.name, step.propagation_policy, preconditions)

    def _clients_for_deletable_resources(self) -> dict[str, AggregatedResourceClient]:
        return aggregated_resource_clients(
            self._aggregator.servers.values(), "get", "list", "watch", "delete"
        )

    def _are_aggregated_informers_synced(self) -> bool:
        available = (server for server in self._aggregator.servers.values() if server.is_available)
        return all(server.resources is not None for server in available) and all(
            prefix in self._graph.aggregated.kinds
            for prefix, remote in self._clients_for_deletable_resources().items()
            if remote.server.is_available
        )

    async def _start_and_stop_informers(self, tasks: asyncio.TaskGroup) -> None:
        desired = self._clients_for_deletable_resources()
        for prefix, running in list(self._kinds.items()):
            if prefix not in desired or desired[prefix].server is not running.server:
                await cancel_and_wait(self._informers.pop(prefix))
                # With another server, the last known objects stay until it has listed them.
                if prefix not in desired:
                    self._remove_kind_from_owner_graph(prefix)
                    del self._kinds[prefix]
        for prefix in desired.keys() - self._informers.keys():
            remote = self._kinds[prefix] = desired[prefix]
            self._informers[prefix] = tasks.create_task(self._run_informer(remote), name=prefix)

    def _remove_kind_from_owner_graph(self, prefix: str) -> None:
        """Remove a kind from the owner graph. Owners of that kind are then assumed to exist."""
        objects = self._graph.aggregated
        objects.kinds.pop(prefix, None)
        keys = [entry.row.key for entry in objects.select("kind", prefix)]
        self._handle([(objects.remove(key), None) for key in keys])

    async def _run_informer(self, remote: AggregatedResourceClient) -> None:
        backoff = Backoff(_RETRIES, clock=self._clock)
        while True:
            if not remote.server.is_available:
                await self._clock.sleep(_DISCOVERY_POLL_S)
                continue
            with suppress(StatusError, TimeoutError):
                objects, version = await remote.list_metadata()
                self._replace_graph_nodes_of_kind(remote.kind, objects)
                while version := await self._process_watch_events(remote, version):
                    backoff.reset()
                    await self._clock.sleep(_RETRIES.initial_s)
            await backoff.pause()

    async def _process_watch_events(self, remote: AggregatedResourceClient, version: str) -> str:
        """Apply one watch's events. Return the `resourceVersion` to resume at, or "" to relist."""
        events = remote.watch_metadata(version)
        async with asyncio.timeout(_WATCH_S + _WATCH_SLACK_S), aclosing(events):
            async for event in events:
                metadata = event.object.metadata
                if event.type == "ERROR":
                    return ""
                if event.type == "DELETED":
                    key = remote.kind.key(metadata.namespace, metadata.name)
                    self._handle([(self._graph.aggregated.remove(key), None)])
                elif event.type != "BOOKMARK":
                    self._handle([self._add_or_update_graph_node(remote.kind, metadata)])
                version = metadata.resource_version
        return version

    def _replace_graph_nodes_of_kind(
        self, kind: ResourceKind, listed: list[ObjectMetadata]
    ) -> None:
        objects = self._graph.aggregated
        is_first_list = kind.key_prefix not in objects.kinds
        objects.kinds[kind.key_prefix] = kind
        gone = {entry.row.key for entry in objects.select("kind", kind.key_prefix)}
        gone -= {kind.key(metadata.namespace, metadata.name) for metadata in listed}
        changes = [self._add_or_update_graph_node(kind, metadata) for metadata in listed]
        changes += [(objects.remove(key), None) for key in gone]
        if is_first_list:  # Until now, all owners of this kind counted as existing.
            changes += [(None, entry) for entry in self._graph.dependents_owned_by_kinds(kind.kind)]
        self._handle(changes)

    def _add_or_update_graph_node(
        self, kind: ResourceKind, metadata: ObjectMetadata
    ) -> EntryChange[GraphNode]:
        key, node = kind.key(metadata.namespace, metadata.name), metadata.to_owner_graph_node()
        row = KeyValue(key, metadata.resource_version.encode(), Revision(0), Revision(0), 1)
        indexed = [("kind", kind.key_prefix), ("namespace", node.namespace)]
        indexed += (("owner", owner.uid) for owner in node.owners)
        old, new = self._graph.aggregated.remove(key), Entry(row, node, tuple(indexed))
        self._graph.aggregated.add(new)
        return old, new
