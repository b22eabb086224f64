"""Keeps deletions and the withdrawal of access working when the store has reached its size quota.

A deletion often begins with a put: setting `deletionTimestamp`, or removing a finalizer or an
owner. The embedded store accepts such puts beyond its quota. A full etcd accepts none, so there an
object is removed without its grace period, unless a finalizer protects something.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, cast

import msgspec

from decube.access.authorization.types import ClusterRole, ClusterRoleBinding, Role, RoleBinding
from decube.access.authorization.withdrawal import only_withdraws
from decube.kube.deleted_volumes import DELETION
from decube.kube.errors import StatusError
from decube.kube.finalizers import FOREGROUND
from decube.kube.kinds import PERSISTENT_VOLUMES, ResourceKind
from decube.kube.local_volumes import (
    DELETED_CLAIM,
    is_local_path_volume,
    is_local_pv_data_deletion_requested,
    volume_directory_state,
)
from decube.kube.metadata import Object, annotations_of
from decube.kube.workloads import TRACKING_FINALIZER
from decube.store.types import QUOTA, KeyRange, RangeRequest

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterable

    from decube.kit.errors import Exhausted
    from decube.kube.api import PersistentVolume
    from decube.registry.prepared import PreparedWrite
    from decube.store.protocol import Store

_GROWTH_BYTES_MAX: Final = 4096
"""How much an update may enlarge an object and still count as part of a deletion."""
_RELEASING_KINDS: Final = ("jobs.batch", "persistentvolumes")
"""The kinds whose `status` must be updated before a deleted pod or volume can be removed."""
_SKIPPABLE_FINALIZERS: Final = (FOREGROUND, TRACKING_FINALIZER)
"""Finalizers that only order or count deletions, and protect no data."""
_ACCESS_TYPES: Final[dict[str, type[Role | ClusterRole | RoleBinding | ClusterRoleBinding]]] = {
    "roles.rbac.authorization.k8s.io": Role,
    "clusterroles.rbac.authorization.k8s.io": ClusterRole,
    "rolebindings.rbac.authorization.k8s.io": RoleBinding,
    "clusterrolebindings.rbac.authorization.k8s.io": ClusterRoleBinding,
}


def is_store_full_error(error: Exhausted) -> bool:
    """Return whether an error says that the store has reached its size quota (etcd: NOSPACE)."""
    return error.details.get("reason") == QUOTA


def update_unblocks_deletion(write: PreparedWrite, growth_bytes: int) -> bool:
    """Return whether an update advances a deletion, such as by removing a finalizer.

    Such an update is allowed to exceed the store's size quota.
    """
    old, new = (write.old or {})["metadata"], write.new["metadata"]
    if _update_records_claim_deletion(write):  # It is no larger than the claim that goes.
        return True
    if growth_bytes > _GROWTH_BYTES_MAX:
        return False
    if subresource := write.options.subresource:
        is_release = write.options.user is None and write.kind.group_resource in _RELEASING_KINDS
        is_deleted = bool(old.get("deletionTimestamp"))
        return subresource in ("status", "finalize") and (is_deleted or is_release)
    drops_blocker = _count_finalizers_and_owners(new) < _count_finalizers_and_owners(old)
    return drops_blocker or _update_deletes_local_pv_data(write)


def update_withdraws_access(write: PreparedWrite, growth_bytes: int) -> bool:
    """Return whether an update only narrows a role or binding. It may exceed the quota too."""
    access_type = _ACCESS_TYPES.get(write.kind.group_resource)
    if access_type is None or growth_bytes > _GROWTH_BYTES_MAX:
        return False
    try:
        old, new = (
            msgspec.convert(_without_server_fields(item), access_type)
            for item in (write.old or {}, write.new)
        )
    except msgspec.ValidationError:
        return False
    return only_withdraws(old, new)


def _without_server_fields(item: Object) -> Object:
    metadata = item.get("metadata", {})
    kept = {name: metadata[name] for name in ("name", "namespace", "labels") if metadata.get(name)}
    return {**item, "metadata": kept}


def _update_records_claim_deletion(write: PreparedWrite) -> bool:
    if write.kind is not PERSISTENT_VOLUMES or write.options.user is not None:
        return False
    old, new = (annotations_of(item).get(DELETION) for item in (write.old or write.new, write.new))
    return new not in (None, old)


def _update_deletes_local_pv_data(write: PreparedWrite) -> bool:
    """Return whether a PV update asks its node to delete the local data, or reports that done."""
    old = cast("PersistentVolume", write.old or {})
    new = cast("PersistentVolume", write.new)
    if write.kind is not PERSISTENT_VOLUMES or not is_local_path_volume(old):
        return False
    if write.options.user is None:
        return not annotations_of(new).keys().isdisjoint((DELETED_CLAIM, DELETION))
    return is_local_pv_data_deletion_requested(old) and volume_directory_state(
        new
    ) != volume_directory_state(old)


def _count_finalizers_and_owners(metadata: dict[str, Any]) -> int:
    """Count the finalizers, owners and `blockOwnerDeletion` flags: each can delay a deletion."""
    owners = metadata.get("ownerReferences", ())
    blocked = sum(bool(owner.get("blockOwnerDeletion")) for owner in owners)
    return len(metadata.get("finalizers", ())) + len(owners) + blocked


def require_only_skippable_finalizers(kind: ResourceKind, item: Object) -> None:
    """Raise `StatusError` if a finalizer forbids removing an object at once from a full store.

    A full etcd cannot store a `deletionTimestamp`, so a deletion there has to skip finalizers.
    """
    metadata = item["metadata"]
    finalizers = [
        name for name in metadata.get("finalizers", ()) if name not in _SKIPPABLE_FINALIZERS
    ]
    if finalizers:
        raise StatusError(
            "InternalError",
            f'database space exceeded: {kind.group_resource} "{metadata["name"]}" must wait for '
            f"the finalizer {finalizers[0]}, which needs a write: free space with other objects "
            "first",
        )


async def delete_namespace_contents(
    store: Store,
    kinds: Iterable[ResourceKind],
    namespace: str,
    delete: Callable[[ResourceKind, str], Awaitable[object]],
) -> None:
    """Try to delete every object in a namespace, then raise the first `StatusError`, if any."""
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
