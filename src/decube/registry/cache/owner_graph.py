"""The `ownerReferences` between all objects, like the garbage collector's dependency graph.

It keeps only metadata, not the objects. An owner is identified by its uid: an object with the same
name but another uid is not that owner.
"""

from __future__ import annotations

import asyncio
import sys
from collections import Counter, OrderedDict
from itertools import chain
from operator import attrgetter
from typing import TYPE_CHECKING, Final, cast

import msgspec

from decube.kube.kinds import PODS, RESOURCE_QUOTAS
from decube.kube.resource_lists import size_in_kib
from decube.objects.cache import Cache
from decube.registry.cache.aggregated_objects import (
    AggregatedApiObjectCache,
    is_aggregated_api_object_key,
)
from decube.registry.cache.catalogue import KindCatalogue
from decube.registry.storage.containerless_pods import POD_KEY_PREFIX_BYTES
from decube.registry.storage.unreadable import unreadable_reason
from decube.store.types import KeyRange, KeyValue, Revision

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

    from decube.kube.kinds import ResourceKind
    from decube.objects.cache_storage import Entry
    from decube.store.protocol import Store

_KEY_PREFIX: Final = b"/decube/kubernetes/"
_QUOTA_PREFIX: Final = RESOURCE_QUOTAS.key_prefix.encode()


class OwnerEdge(msgspec.Struct, frozen=True, rename="camel"):
    """An entry of an object's `ownerReferences`: an edge from the object to its owner."""

    api_version: str = ""
    kind: str = ""
    name: str = ""
    uid: str = ""
    block_owner_deletion: bool = False


class GraphNode(msgspec.Struct, frozen=True, gc=False):
    """An object's UID, owners, finalizers and deletion state, like the garbage collector's `node`.

    For an undecodable object, only the `namespace` is known.
    """

    uid: str = ""
    namespace: str = ""
    owners: tuple[OwnerEdge, ...] = ()
    finalizers: tuple[str, ...] = ()
    is_terminating: bool = False
    is_record: bool = False
    is_unreadable: bool = False
    size_kib: int = 0
    """The size with which quotas count the object; 0 for records and quotas, which do not count."""


class _PartialObjectMeta(msgspec.Struct, rename="camel"):
    uid: str = ""
    namespace: str = ""
    owner_references: tuple[OwnerEdge, ...] = ()
    finalizers: tuple[str, ...] = ()
    deletion_timestamp: str = ""


class _PartialObject(msgspec.Struct):
    metadata: _PartialObjectMeta = msgspec.field(default_factory=_PartialObjectMeta)


class _PartialContainer(msgspec.Struct, frozen=True):
    pass


class _PartialPodSpec(msgspec.Struct, frozen=True):
    containers: tuple[_PartialContainer, ...] | None = ()


class _PartialPod(_PartialObject):
    spec: _PartialPodSpec = _PartialPodSpec()


_DECODER: Final = msgspec.json.Decoder(_PartialObject)
_POD_DECODER: Final = msgspec.json.Decoder(_PartialPod)
_NON_OBJECT_PREFIXES: Final = (_KEY_PREFIX + b"reserved/", _KEY_PREFIX + b"servers/")
_DELETED_OWNERS_MAX: Final = 10_000
_UNREADABLE_INDEX: Final = "unreadable"


def decode_graph_node(row: KeyValue) -> GraphNode:
    """Decode the metadata of a stored object that the garbage collector's owner graph needs."""
    if unreadable_reason(row):
        return _graph_node_of_unreadable_object(row.key)
    is_record = False
    try:
        if row.key.startswith(POD_KEY_PREFIX_BYTES):
            pod = _POD_DECODER.decode(row.value)
            metadata, is_record = pod.metadata, not pod.spec.containers
        else:
            metadata = _DECODER.decode(row.value).metadata
    except msgspec.DecodeError:
        return _graph_node_of_unreadable_object(row.key)
    return GraphNode(
        metadata.uid,
        sys.intern(metadata.namespace),
        metadata.owner_references,
        metadata.finalizers,
        bool(metadata.deletion_timestamp),
        is_record,
        size_kib=0
        if is_record or row.key.startswith(_QUOTA_PREFIX)
        else size_in_kib(row.value_size),
    )


def _graph_node_of_unreadable_object(key: bytes) -> GraphNode:
    if key.startswith(_NON_OBJECT_PREFIXES):
        return GraphNode()
    namespace, slash, _ = (
        key.decode(errors="replace")
        .removeprefix(_resource_prefix_of_storage_key(key))
        .partition("/")
    )
    return GraphNode(namespace=sys.intern(namespace) if slash else "", is_unreadable=True)


class _MetadataCache(Cache[GraphNode]):
    """A cache that keeps only the metadata of objects, to save memory."""

    reports_only_view_changes = True

    def row_to_cache(self, row: KeyValue) -> KeyValue:
        """Return the key-value pair to cache: without the object's JSON, to save memory."""
        return msgspec.structs.replace(row, value=b"")


class OwnerGraph:
    """Indexes all objects by owner and by namespace. It is current only while `run` runs."""

    def __init__(self, store: Store, catalogue: KindCatalogue | None = None) -> None:
        indexes: dict[str, Callable[[GraphNode], Iterable[str]]] = {
            "owner": lambda node: map(attrgetter("uid"), node.owners),
            "namespace": lambda node: (node.namespace,) if node.namespace else (),
            _UNREADABLE_INDEX: lambda node: ("",) if node.is_unreadable else (),
        }
        self.caches = tuple(
            _MetadataCache(store, KeyRange.prefix(prefix), view=decode_graph_node, indexes=indexes)
            for prefix in (_KEY_PREFIX, POD_KEY_PREFIX_BYTES)
        )
        self.aggregated: AggregatedApiObjectCache[GraphNode] = AggregatedApiObjectCache()
        """The objects of extension API servers, which the garbage collector fills in."""
        self._catalogue = catalogue or KindCatalogue()
        self._deleted_owners: OrderedDict[str, Entry[GraphNode]] = OrderedDict()
        self._is_running = False

    async def run(self) -> None:
        """List and watch the store until cancelled."""
        self._is_running = True
        try:
            async with asyncio.TaskGroup() as tasks:
                for cache in self.caches:
                    tasks.create_task(cache.run(), name="owner-graph-cache")
        finally:
            self._is_running = False

    async def wait_for_revision(self, revision: Revision) -> None:
        """Wait until the graph contains all changes up to a revision."""
        for cache in self.caches:
            await cache.wait_until_loaded()
            await cache.wait_until(revision)

    def is_key_of_served_kind(self, key: bytes) -> bool:
        """Return whether a storage key belongs to a kind that is currently served."""
        return self._find_kind_of_key(key) is not None

    def kind_of_storage_key(self, key: bytes) -> ResourceKind:
        """Return the kind of a storage key. Raises `KeyError` if it is not served."""
        kind = self._find_kind_of_key(key)
        if kind is None:
            raise KeyError(key)
        return kind

    def _find_kind_of_key(self, key: bytes) -> ResourceKind | None:
        if key.startswith(POD_KEY_PREFIX_BYTES):
            return PODS
        if is_aggregated_api_object_key(key):
            return self.aggregated.find_kind_by_object_key(key)
        return self._catalogue.find_by_storage_prefix(_resource_prefix_of_storage_key(key))

    def get(self, key: bytes) -> Entry[GraphNode] | None:
        """Return the metadata of the object with a storage key, None if it does not exist."""
        for cache in self.caches:
            if entry := cache.get(key):
                return entry
        return self.aggregated.get(key)

    def dependents(self, uid: str) -> Iterator[Entry[GraphNode]]:
        """Yield the objects whose `ownerReferences` contain a uid."""
        for cache in self.caches:
            for entry in cache.select("owner", uid):
                if self.is_key_of_served_kind(entry.row.key):
                    yield entry
        yield from self.aggregated.select("owner", uid)

    def dependents_owned_by_kinds(self, *kinds: str) -> Iterator[Entry[GraphNode]]:
        """Yield the objects with an owner of one of these kinds, in any group. A full scan."""
        names = {*kinds, *map(str.lower, kinds)}
        for entry in chain(*(cache.entries() for cache in self.caches), self.aggregated):
            if any(owner.kind in names for owner in entry.view.owners):
                yield entry

    def dependents_by_owner_storage_key(self, key: bytes) -> Iterator[Entry[GraphNode]]:
        """Yield the dependents of the owner at a storage key, ignoring UIDs. A full scan."""
        name = key.rpartition(b"/")[2].decode(errors="replace")
        for cache in self.caches:
            for entry in cache.entries():
                namespace, owners = entry.view.namespace, entry.view.owners
                named = (owner for owner in owners if owner.name == name)
                if any(self.storage_key_of_owner(owner, namespace) == key for owner in named):
                    yield entry

    def unreadable_object_keys(self) -> Iterator[bytes]:
        """Yield the storage keys of undecodable objects; none while the graph is not running."""
        for cache in self.caches if self._is_running else ():
            for entry in cache.select(_UNREADABLE_INDEX, ""):
                if self.is_key_of_served_kind(entry.row.key):
                    yield entry.row.key

    def objects_in_namespace(self, namespace: str) -> Iterator[Entry[GraphNode]]:
        """Yield the objects of all stored kinds in a namespace."""
        for cache in self.caches:
            for entry in cache.select("namespace", namespace):
                if self.is_key_of_served_kind(entry.row.key):
                    yield entry

    def pods_in_namespace(self, namespace: str) -> list[Entry[GraphNode]]:
        """Return the pods in a namespace, without visiting its other objects."""
        _, pods = self.caches
        return list(pods.select("namespace", namespace))

    def count_objects_by_kind(self, namespace: str) -> Counter[ResourceKind]:
        """Count the objects in a namespace, including those of extension API servers."""
        aggregated = self.aggregated.select("namespace", namespace)
        counts = Counter(self.kind_of_storage_key(entry.row.key) for entry in aggregated)
        for cache in self.caches:
            index = cache.lazy_index(_index_by_resource_key_prefix, ("namespace", namespace))
            index.refresh()
            for prefix in index.values():
                if kind := self._find_kind_of_key(next(index.select(prefix)).row.key):
                    counts[kind] += index.count(prefix)
        return counts

    def count_objects_by_size_kib(self, namespace: str) -> Counter[int]:
        """Count the stored objects in a namespace by their `size_kib`, unless that is 0."""
        counts: Counter[int] = Counter()
        for cache in self.caches:
            index = cache.lazy_index(_index_by_size, ("namespace", namespace))
            index.refresh()
            counts.update({cast("int", size): index.count(size) for size in index.values()})
        return counts

    def objects_of_resource(self, group: str, resource: str) -> Iterator[Entry[GraphNode]]:
        """Return all objects of a `GroupResource` other than pods. Do not await while iterating.

        Sorted keys take 8 bytes for each object, much less than an index.
        """
        cache, _ = self.caches
        keys = KeyRange.prefix(_KEY_PREFIX + f"{group}/{resource}/".encode())
        return filter(None, cache.get_each(cache.sorted_keys().in_range(keys)))

    def record_owner_deletion(self, owner: Entry[GraphNode]) -> None:
        """Remember a deleted owner whose CRD may go, or that a dependent names in another version.

        Like the garbage collector's `absentOwnerCache`.
        """
        uid, kind = owner.view.uid, self._find_kind_of_key(owner.row.key)
        edges = (edge for dependent in self.dependents(uid) for edge in dependent.view.owners)
        versions = {edge.api_version for edge in edges if edge.uid == uid}
        is_resolvable = kind and kind.custom is None and versions == {kind.api_version}
        if is_resolvable or is_aggregated_api_object_key(owner.row.key):
            return
        self._deleted_owners[uid] = owner
        if len(self._deleted_owners) > _DELETED_OWNERS_MAX:
            self._deleted_owners.popitem(last=False)

    def was_owner_deleted(self, owner: OwnerEdge, namespace: str) -> bool:
        """Return whether an owner was recorded as deleted, and has not been recreated since."""
        deleted = self._deleted_owners.get(owner.uid)
        if deleted is None or deleted.view.namespace not in ("", namespace):
            return False
        return self.get(deleted.row.key) is None

    def storage_key_of_owner(self, owner: OwnerEdge, namespace: str) -> bytes | None:
        """Return the storage key of the object that an owner reference points to.

        Returns None if its kind is unknown, or if a cluster-scoped object names a namespaced owner.
        A version that is not served can lead to an owner, but does not prove that it is missing.
        """
        group, _, version = owner.api_version.rpartition("/")
        is_aggregated = owner.api_version in self.aggregated.api_versions
        kinds = self.aggregated if is_aggregated else self._catalogue
        kind = kinds.resolve_group_kind(group, owner.kind)
        if kind is None or (kind.is_namespaced and not namespace):
            return None
        key = kind.key(namespace, owner.name)
        if is_aggregated or kind.version == version:
            return key
        if self._catalogue.resolve_group_version_resource(group, version, kind.resource):
            return key
        return key if (found := self.get(key)) and found.view.uid == owner.uid else None


def _index_by_resource_key_prefix(entry: Entry[GraphNode]) -> tuple[str]:
    return (sys.intern(_resource_prefix_of_storage_key(entry.row.key)),)


def _index_by_size(entry: Entry[GraphNode]) -> tuple[int, ...]:
    return (entry.view.size_kib,) if entry.view.size_kib else ()


def _resource_prefix_of_storage_key(key: bytes) -> str:
    """Return the part of a storage key that identifies the kind."""
    segments = key.decode(errors="replace").split("/")
    return f"{'/'.join(segments[: 5 if key.startswith(_KEY_PREFIX) else 3])}/"
