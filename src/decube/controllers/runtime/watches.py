"""Watches: which objects a controller reconciles when another object changes.

Like `Watches(kind, handler.EnqueueRequestsFromMapFunc(keys), predicate)` in controller-runtime.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING, Final, NamedTuple

import msgspec

from decube.controllers.runtime.snapshot import (
    CachedObject,
    CacheSnapshot,
    new_partial_object_decoder,
)
from decube.kube.metadata import ObjectKey
from decube.kube.networks import SERVICE_NAME

if TYPE_CHECKING:
    from decube.kube.api import EndpointSlice
    from decube.kube.kinds import ResourceKind

type MapFunc = Callable[[CachedObject, CacheSnapshot], Iterable[ObjectKey]]
"""Maps a changed object to the keys to reconcile.

It gets the new version of the object, and also the old one if the object was deleted or its labels,
owners or node changed.
"""
type Predicate = Callable[[CachedObject | None, CachedObject | None], bool]
"""Filters changes by the old and new object. Old is None for a creation, new for a deletion."""


class Watch(NamedTuple):
    """A kind to watch, a function that maps its objects to queue keys, and an event predicate."""

    kind: ResourceKind
    keys: MapFunc
    predicate: Predicate | None = None
    debounce_s: float = 0.0
    """How long the changes of this kind are batched."""
    update_keys: Callable[[CachedObject, CachedObject], Iterable[ObjectKey]] | None = None
    """Replaces `keys` for updates, if the keys depend on how the old and new object differ."""

    def map_change(
        self, old: CachedObject | None, new: CachedObject | None, snapshot: CacheSnapshot
    ) -> Iterable[ObjectKey]:
        """Return the keys to reconcile after a change that has passed the predicate."""
        if old is None or new is None:
            changed = new or old
            return () if changed is None else self.keys(changed, snapshot)
        if self.update_keys is not None:
            return self.update_keys(old, new)
        # The cache interns views: the same view has the same labels, owners and node.
        if old.entry.view is new.entry.view:
            return self.keys(new, snapshot)
        return (*self.keys(new, snapshot), *self.keys(old, snapshot))


def map_object_to_own_key(changed: CachedObject, _: CacheSnapshot) -> Iterable[ObjectKey]:
    """Map an object to its own namespace and name, like `handler.EnqueueRequestForObject`."""
    return (changed.key,)


def map_to_controller_owner(owner_kind: ResourceKind) -> MapFunc:
    """Map an object to its controller of this kind, like `handler.EnqueueRequestForOwner`."""

    def keys(changed: CachedObject, _: CacheSnapshot) -> Iterable[ObjectKey]:
        owner = changed.controller_reference
        if owner is None or owner.kind != owner_kind.kind:
            return ()
        return ((changed.namespace, owner.name),)

    return keys


def map_to_all_objects(kind: ResourceKind) -> MapFunc:
    """Return a watch handler that enqueues all objects of a kind on every change."""
    return lambda _, snapshot: (cached.key for cached in snapshot.list_undecoded_objects(kind))


def map_to_all_objects_in_namespace(kind: ResourceKind) -> MapFunc:
    """Map a change to all objects of a kind in the namespace of the changed object."""
    return lambda changed, snapshot: (
        cached.key for cached in snapshot.list_undecoded_objects(kind, changed.namespace)
    )


def map_endpoint_slice_to_service(
    endpoint_slice: CachedObject[EndpointSlice], _: CacheSnapshot
) -> Iterable[ObjectKey]:
    """Map an EndpointSlice to the Service in its `kubernetes.io/service-name` label."""
    return ((endpoint_slice.namespace, endpoint_slice.labels.get(SERVICE_NAME, "")),)


class _ObjectWithRawSpec(msgspec.Struct):
    spec: msgspec.Raw = msgspec.Raw(b"")


_RAW_SPEC: Final = new_partial_object_decoder(_ObjectWithRawSpec)


def spec_labels_or_owners_changed(old: CachedObject | None, new: CachedObject | None) -> bool:
    """Filter watch events: ignore updates that leave `spec`, labels and owners unchanged."""
    if old is None or new is None or old.entry.view != new.entry.view:
        return True
    return bytes(old.decode_selected_fields(_RAW_SPEC).spec) != bytes(
        new.decode_selected_fields(_RAW_SPEC).spec
    )
