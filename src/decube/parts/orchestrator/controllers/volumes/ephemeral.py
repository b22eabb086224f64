"""Creates the claims of generic ephemeral volumes. Their pod owns them, so they go with it."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.controllers.runtime.plan import Create, Plan
from decube.parts.orchestrator.model.kinds import PERSISTENT_VOLUME_CLAIMS, PODS
from decube.parts.orchestrator.model.metadata import controller_reference, name_of
from decube.parts.orchestrator.model.pods import is_active

if TYPE_CHECKING:
    from collections.abc import Iterable

    from decube.objects.cache_entries import Entry
    from decube.parts.orchestrator.controllers.runtime.snapshot import Snapshot
    from decube.parts.orchestrator.model.kinds import ResourceKind
    from decube.parts.orchestrator.model.metadata import Object, ObjectKey
    from decube.parts.orchestrator.registry.storage.selection import ObjectView

_FIELD: Final = b'"volumeClaimTemplate"'
_NAME_TAKEN_S: Final = 5.0


class EphemeralVolumes:
    """Gives pods the claims of their templates."""

    kind = PODS
    uses: tuple[ResourceKind, ...] = (PERSISTENT_VOLUME_CLAIMS,)
    specs_only: tuple[ResourceKind, ...] = ()

    def concerns(
        self, kind: ResourceKind, entry: Entry[ObjectView], world: Snapshot
    ) -> Iterable[ObjectKey]:
        """Return a pod with such a volume, or the pod that owns a claim."""
        if kind is PODS:
            return (kind.parse_key(entry.row.key),) if _FIELD in entry.row.value else ()
        owner = entry.view.controller
        if owner is None or owner.kind != PODS.kind:
            return ()
        return ((entry.view.metadata.namespace, owner.name),)

    def plan(self, item: Object, world: Snapshot) -> Plan:
        """Return the missing claims."""
        plan, metadata = Plan(), item["metadata"]
        for volume in item["spec"].get("volumes", ()) if is_active(item) else ():
            template = volume.get("ephemeral", {}).get("volumeClaimTemplate")
            if template is None:
                continue
            name = f"{name_of(item)}-{volume['name']}"
            found = world.get(PERSISTENT_VOLUME_CLAIMS, metadata["namespace"], name)
            if found is None:
                plan.steps.append(Create(PERSISTENT_VOLUME_CLAIMS, _claim(item, name, template)))
            elif not any(
                one["uid"] == metadata["uid"]
                for one in found["metadata"].get("ownerReferences", ())
            ):
                plan.requeue_after_s = _NAME_TAKEN_S
        return plan


def _claim(pod: Object, name: str, template: Object) -> Object:
    given = template.get("metadata", {})
    metadata = {
        **{field: given[field] for field in ("labels", "annotations") if field in given},
        "namespace": pod["metadata"]["namespace"],
        "name": name,
        "ownerReferences": [controller_reference(pod)],
    }
    return {"metadata": metadata, "spec": template["spec"]}
