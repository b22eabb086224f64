"""What Helm does to an existing object before it applies its manifest."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from decube.kube.charts.records import RELEASE_NAME, RELEASE_NAMESPACE
from decube.kube.errors import StatusError
from decube.kube.metadata import annotations_of, key_of
from decube.registry.options import WriteOptions

if TYPE_CHECKING:
    from decube.kube.kinds import ResourceKind
    from decube.kube.metadata import Object
    from decube.plans.sandbox.control_plane import ControlPlane
    from decube.plans.types import HelmApply


async def take_over(
    plane: ControlPlane, kind: ResourceKind, old: Object, change: HelmApply
) -> None:
    """Give Helm's apply the fields of its earlier updates, so that it removes what is dropped.

    Raises `StatusError` for an object that the release may not adopt.
    """
    live, marks = annotations_of(old), annotations_of(change.manifest)
    if change.is_new and any(
        live.get(k) != marks.get(k) for k in (RELEASE_NAME, RELEASE_NAMESPACE)
    ):
        raise StatusError("Conflict", "it exists, and is no part of this release of Helm")
    entries = old["metadata"].get("managedFields") or []
    own = [e for e in entries if e["manager"] == change.field_manager and not e.get("subresource")]
    if all(entry["operation"] == "Apply" for entry in own):
        return
    fields: dict[str, Any] = {}
    for entry in own:
        fields = _union(fields, entry.get("fieldsV1") or {})
    applied = {**own[0], "operation": "Apply", "fieldsV1": fields}
    managed = [applied, *(entry for entry in entries if entry not in own)]
    await plane.registry.update(
        kind,
        key_of(old),
        lambda stored: {**stored, "metadata": {**stored["metadata"], "managedFields": managed}},
        WriteOptions(manager=change.field_manager),
    )


def _union(left: dict[str, Any], right: dict[str, Any]) -> dict[str, Any]:
    return {key: _union(left.get(key, {}), right.get(key, {})) for key in left | right}
