"""Adopts and releases objects by label selector, like upstream's `ControllerRefManager`.

An orphan whose labels match an owner's selector gets a controller reference to that owner. An owned
object whose labels no longer match loses the reference, so that another owner can adopt it.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, cast

from decube.controllers.runtime.indexes import ReverseLabelSelectorIndex, label_selector_of
from decube.controllers.runtime.plan import Step, plan_update
from decube.controllers.runtime.watches import Watch
from decube.kube.api import DaemonSet, Deployment, Job, Pod, ReplicaSet, StatefulSet
from decube.kube.kinds import PODS, ResourceKind, built_in_kind
from decube.kube.metadata import (
    AnyObject,
    ObjectKey,
    controller_of,
    is_terminating,
    key_of,
    labels_of,
    metadata_of,
    namespace_of,
    new_controller_reference,
    uid_of,
    with_finalizer,
    with_metadata,
    without_finalizer,
    without_owner_references_to,
)
from decube.kube.pods import has_no_containers
from decube.model.selector import Selector, read_selector

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from decube.controllers.runtime.snapshot import CachedObject, CacheSnapshot
    from decube.registry.service import Registry


def watch_orphans_for_adoption(
    kind: ResourceKind,
    owner_kind: ResourceKind,
    selector_of: Callable[[CachedObject], Selector | None] = label_selector_of,
) -> Watch:
    """Return a watch that maps an orphan of `kind` to the owners whose selectors match it."""
    owners = ReverseLabelSelectorIndex(owner_kind, selector_of)

    def owners_selecting_orphan(
        changed: CachedObject, snapshot: CacheSnapshot
    ) -> Iterator[ObjectKey]:
        if changed.controller_reference is None and changed.labels:
            yield from owners.find_keys_by_matching_selector(changed, snapshot)

    return Watch(kind, owners_selecting_orphan)


def plan_adoption_and_release[AnyObjectT: AnyObject](
    owner: DaemonSet | Deployment | Job | ReplicaSet | StatefulSet,
    kind: ResourceKind[AnyObjectT],
    snapshot: CacheSnapshot,
    *,
    finalizer: str = "",
    is_member_name: Callable[[str], bool] | None = None,
) -> tuple[list[CachedObject[AnyObjectT]], list[Step]]:
    """Return the objects that belong to an owner, and the writes that adopt and release objects.

    Like `ClaimPods`. `finalizer` is added on adoption and removed on release. An object must match
    `is_member_name` as well as the selector.
    """
    selector = read_selector(owner["spec"]["selector"])
    claimed: list[CachedObject[AnyObjectT]] = []
    steps: list[Step] = []
    for cached in snapshot.list_owned_undecoded_objects(kind, uid_of(owner)):
        if selector.matches(cached.labels) and (
            is_member_name is None or is_member_name(cached.name)
        ):
            claimed.append(cached)
        elif not is_terminating(owner):
            obj = snapshot.decode_full_object(cached)
            steps.append(_plan_controller_reference_removal(obj, owner, finalizer))
    if is_terminating(owner) or selector.is_everything:
        return claimed, steps
    for cached in snapshot.list_orphans(kind, namespace_of(owner), selector):
        if is_member_name is not None and not is_member_name(cached.name):
            continue
        orphan = snapshot.decode_full_object(cached)
        if not is_terminating(orphan) and not (
            kind is PODS and has_no_containers(cast(Pod, orphan))
        ):
            claimed.append(cached)
            steps.append(_plan_orphan_adoption(orphan, owner, selector, finalizer))
    return claimed, steps


def _plan_orphan_adoption[AnyObjectT: AnyObject](
    orphan: AnyObjectT, owner: AnyObject, selector: Selector, finalizer: str
) -> Step:
    def mutate(current: AnyObjectT) -> AnyObjectT:
        is_orphan = controller_of(current) is None and not is_terminating(current)
        if not is_orphan or not selector.matches(labels_of(current)):
            return current
        references = [
            *metadata_of(without_owner_references_to(current, {uid_of(owner)}))["ownerReferences"],
            new_controller_reference(owner),
        ]
        adopted = with_metadata(current, {"ownerReferences": references})
        return with_finalizer(adopted, finalizer) if finalizer else adopted

    async def can_adopt(registry: Registry) -> bool:
        """Check that the owner is not being deleted, like `RecheckDeletionTimestamp`."""
        live = await registry.get(built_in_kind(owner["apiVersion"], owner["kind"]), *key_of(owner))
        return uid_of(live) == uid_of(owner) and not is_terminating(live)

    return plan_update(orphan, mutate, precondition=can_adopt)


def _plan_controller_reference_removal[AnyObjectT: AnyObject](
    obj: AnyObjectT, owner: AnyObject, finalizer: str
) -> Step:
    return plan_update(
        obj,
        lambda current: without_finalizer(
            without_owner_references_to(current, {uid_of(owner)}), finalizer
        ),
    )
