"""Keeps deleted claims while pods use them, and deleted volumes while they are bound.

Each has a finalizer from its creation, which is removed when nothing needs the object. The
deletion of a claim is recorded in its local volume, because only that permits deleting the files.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import msgspec

from decube.parts.orchestrator.controllers.runtime.controller import OwnChanges
from decube.parts.orchestrator.controllers.runtime.plan import (
    Change,
    Plan,
    PlanNote,
    change_of,
    without_finalizer,
)
from decube.parts.orchestrator.model.kinds import PERSISTENT_VOLUME_CLAIMS, PERSISTENT_VOLUMES, PODS
from decube.parts.orchestrator.model.local_volumes import DELETED_CLAIM, is_local
from decube.parts.orchestrator.model.metadata import name_of, uid_of
from decube.parts.orchestrator.model.volumes import is_bound_to
from decube.parts.orchestrator.registry.admission.plugins.storage import (
    CLAIM_FINALIZER,
    VOLUME_FINALIZER,
)
from decube.store.types import Revision

if TYPE_CHECKING:
    from collections.abc import Iterable

    from decube.objects.cache_entries import Entry
    from decube.parts.orchestrator.controllers.runtime.plan import Step
    from decube.parts.orchestrator.controllers.runtime.snapshot import Snapshot
    from decube.parts.orchestrator.model.kinds import ResourceKind
    from decube.parts.orchestrator.model.metadata import Object, ObjectKey
    from decube.parts.orchestrator.registry.cache.watch_caches import WatchCaches
    from decube.parts.orchestrator.registry.service import Registry
    from decube.parts.orchestrator.registry.storage.selection import ObjectView

_BOUND: Final = "Bound"
_UNREADABLE_S: Final = 2.0


class _Part(msgspec.Struct, frozen=True, rename="camel"):
    pass


class _ClaimSource(_Part, frozen=True):
    claim_name: str = ""


class _Volume(_Part, frozen=True):
    name: str = ""
    persistent_volume_claim: _ClaimSource | None = None
    ephemeral: _Part | None = None


class _Spec(_Part, frozen=True):
    node_name: str = ""
    volumes: tuple[_Volume, ...] = ()


class _Pod(_Part, frozen=True):
    spec: _Spec = _Spec()


_DECODER: Final = msgspec.json.Decoder(_Pod)


class ClaimProtection:
    """Releases deleted claims."""

    kind = PERSISTENT_VOLUME_CLAIMS
    uses: tuple[ResourceKind, ...] = (PODS,)
    specs_only: tuple[ResourceKind, ...] = (PODS,)

    def __init__(self, feeds: WatchCaches) -> None:
        self._feeds = feeds

    def concerns(
        self, kind: ResourceKind, entry: Entry[ObjectView], world: Snapshot
    ) -> Iterable[ObjectKey]:
        """Return a claim, or those of a pod."""
        namespace, name = kind.parse_key(entry.row.key)
        if kind is PERSISTENT_VOLUME_CLAIMS:
            yield namespace, name
        else:
            for claim in claims_of(entry, name):
                yield namespace, claim

    def plan(self, item: Object, world: Snapshot) -> Plan:
        """Return the release of a deleted claim that no pod on a node uses."""
        if not _waits(item, CLAIM_FINALIZER):
            return Plan()
        steps = _record_deletion(item)
        if _is_used(item, world):
            return Plan(steps)
        for namespace, pod in world.unreadable(PODS):
            if namespace == item["metadata"]["namespace"]:
                text = f"the claim stays, because the unreadable pod {pod} may use it"
                note = PlanNote("UnreadablePod", text, is_warning=True)
                return Plan(steps, _UNREADABLE_S, [note])

        async def is_free(resources: Registry) -> bool:
            newest = Revision(await resources.revision())
            await self._feeds.of(PODS).cache.wait_until(newest)
            return not _is_used(item, world)

        change = without_finalizer(CLAIM_FINALIZER, uid_of(item))
        return Plan([*steps, change_of(item, change, guard=is_free)])


class VolumeProtection(OwnChanges):
    """Releases deleted volumes."""

    kind = PERSISTENT_VOLUMES

    def plan(self, item: Object, world: Snapshot) -> Plan:  # noqa: ARG002
        """Return the release of a deleted volume that no claim has."""
        if not _waits(item, VOLUME_FINALIZER) or item.get("status", {}).get("phase") == _BOUND:
            return Plan()
        return Plan([change_of(item, without_finalizer(VOLUME_FINALIZER, uid_of(item)))])


def _record_deletion(claim: Object) -> list[Step]:
    """Return the step that records in a local volume that a user has deleted its claim."""

    def record(volume: Object) -> Object:
        if not (is_local(volume) and is_bound_to(volume, claim)):
            return volume
        annotations = {**volume["metadata"]["annotations"], DELETED_CLAIM: uid_of(claim)}
        return {**volume, "metadata": {**volume["metadata"], "annotations": annotations}}

    name = claim.get("spec", {}).get("volumeName")
    return [Change(PERSISTENT_VOLUMES, "", name, record)] if name else []


def _waits(item: Object, finalizer: str) -> bool:
    metadata = item["metadata"]
    return "deletionTimestamp" in metadata and finalizer in metadata.get("finalizers", ())


def _is_used(claim: Object, world: Snapshot) -> bool:
    """Return whether a pod on a node uses a claim. No node starts others with a deleted one."""
    return any(
        entry.view.spec.node_name
        and name_of(claim) in claims_of(entry, PODS.parse_key(entry.row.key)[1])
        for entry in world.entries_in(PODS, claim["metadata"]["namespace"])
    )


def claims_of(entry: Entry[ObjectView], pod: str) -> list[str]:
    """Return the names of a pod's claims."""
    value = entry.row.value
    if b'"persistentVolumeClaim"' not in value and b'"ephemeral"' not in value:
        return []
    volumes = _DECODER.decode(value).spec.volumes
    named = [
        one.persistent_volume_claim.claim_name for one in volumes if one.persistent_volume_claim
    ]
    return named + [f"{pod}-{one.name}" for one in volumes if one.ephemeral is not None]
