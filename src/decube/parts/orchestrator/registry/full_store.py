"""Keeps deletions working on a full store.

A deletion often begins with a write: a `deletionTimestamp`, or the removal of a finalizer or an
owner. The embedded store accepts these beyond its quota. A full etcd accepts no put at all, so
there an object is removed at once instead of being marked, unless a finalizer protects something.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from decube.parts.orchestrator.model.errors import StatusError
from decube.parts.orchestrator.model.finalizers import FOREGROUND
from decube.parts.orchestrator.model.local_volumes import (
    DELETED_CLAIM,
    is_deletion_requested,
    is_local,
    state_of,
)
from decube.store.limits import QUOTA
from decube.store.types import KeyRange, RangeRequest

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterable

    from decube.kit.errors import Exhausted
    from decube.parts.orchestrator.model.kinds import ResourceKind
    from decube.parts.orchestrator.model.metadata import Object
    from decube.parts.orchestrator.registry.admission.attributes import AdmissionAttributes
    from decube.store.protocol import Store

_GROWTH_BYTES_MAX: Final = 4096
"""What a step of a deletion can add to an object."""
_RELEASING: Final = ("jobs.batch", "persistentvolumes")
"""The kinds whose status must change before a deleted pod or a claim's volume can go."""
_DISPENSABLE: Final = (FOREGROUND, "batch.kubernetes.io/job-tracking")
"""The finalizers that only order or count deletions."""


def is_full(error: Exhausted) -> bool:
    """Return whether an error means that the store has reached its quota."""
    return error.details.get("reason") == QUOTA


def advances_deletion(request: AdmissionAttributes, growth_bytes: int) -> bool:
    """Return whether an update is a step of a deletion."""
    before, after = (request.old or {})["metadata"], (request.item or {})["metadata"]
    if growth_bytes > _GROWTH_BYTES_MAX:
        return False
    if subresource := request.client.subresource:
        is_release = request.client.user is None and request.kind.group_resource in _RELEASING
        is_deleted = bool(before.get("deletionTimestamp"))
        return subresource in ("status", "finalize") and (is_deleted or is_release)
    return _holds(after) < _holds(before) or _advances_local_volume(request)


def _advances_local_volume(request: AdmissionAttributes) -> bool:
    """Return whether a controller requests the deletion of files, or an agent confirms that."""
    old, new = request.old or {}, request.item or {}
    if request.kind.group_resource != "persistentvolumes" or not is_local(old):
        return False
    if request.client.user is None:
        return DELETED_CLAIM in new["metadata"].get("annotations", {})
    return is_deletion_requested(old) and state_of(new) != state_of(old)


def _holds(metadata: dict[str, Any]) -> int:
    """Return the number of finalizers, owners and blocked owners: each can delay a deletion."""
    owners = metadata.get("ownerReferences", ())
    blocked = sum(bool(owner.get("blockOwnerDeletion")) for owner in owners)
    return len(metadata.get("finalizers", ())) + len(owners) + blocked


def require_removable(kind: ResourceKind, item: Object) -> None:
    """Raise `StatusError` unless an object that cannot be marked as deleted can be removed at once."""
    metadata = item["metadata"]
    finalizers = [name for name in metadata.get("finalizers", ()) if name not in _DISPENSABLE]
    if finalizers:
        raise StatusError(
            "InternalError",
            f'database space exceeded: {kind.group_resource} "{metadata["name"]}" must wait for the '
            f"finalizer {finalizers[0]}, which needs a write: free space with other objects first",
        )


async def delete_contents(
    store: Store,
    kinds: Iterable[ResourceKind],
    namespace: str,
    delete: Callable[[ResourceKind, str], Awaitable[object]],
) -> None:
    """Delete all objects of a namespace. Raises the first `StatusError`, after it has tried all."""
    rejections = []
    for kind in {kind.key_prefix: kind for kind in kinds if kind.is_namespaced}.values():
        keys = RangeRequest(range=KeyRange.prefix(kind.key(namespace, "")), keys_only=True)
        for row in (await store.range(keys)).kvs:
            try:
                await delete(kind, kind.parse_key(row.key)[1])
            except StatusError as error:
                if error.reason != "NotFound":
                    rejections.append(error)
    if rejections:
        raise rejections[0]
