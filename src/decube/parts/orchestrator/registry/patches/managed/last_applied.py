"""The annotation in which client-side `kubectl apply` keeps its last configuration.

Fields that still are as this annotation says belong to kubectl, so `kubectl apply --server-side`
has no conflict about them. It keeps the annotation current for older clients.

`decube apply` does the same. It also removes the fields that kubectl applied and its file lacks,
and has no conflict with what other commands of `decube` changed.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.kit.json_documents import decode_json
from decube.parts.orchestrator.registry.patches.managed.applying import (
    Applied,
    Conflicts,
    Malformed,
    apply,
    configured,
)
from decube.parts.orchestrator.registry.patches.managed.comparing import (
    compare,
    managed_part,
    without_unmanaged,
)
from decube.parts.orchestrator.registry.patches.managed.entries import (
    APPLY,
    identity,
    listed_entries,
    read_entries,
)
from decube.parts.orchestrator.registry.patches.managed.sets import (
    Fields,
    as_json,
    difference,
    intersection,
    union,
    union_all,
)

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.metadata import Object
    from decube.parts.orchestrator.registry.patches.managed.comparing import ObjectType
    from decube.parts.orchestrator.registry.patches.managed.entries import Writer
    from decube.parts.orchestrator.registry.patches.managed.shapes import Shape

_ANNOTATION: Final = "kubectl.kubernetes.io/last-applied-configuration"
_KUBECTL: Final = "kubectl"
_CLIENT_SIDE: Final = "kubectl-client-side-apply"
_DECUBE: Final = "decube"
_KEPT: Final[Fields] = {"f:metadata": {"f:annotations": {".": {}, f"f:{_ANNOTATION}": {}}}}


def apply_as(
    live: Object, config: Object, kind: ObjectType, writer: Writer, *, is_forced: bool
) -> Applied:
    """Apply a configuration, with the rules for kubectl. Raises `Conflicts` and `Malformed`."""
    if writer.manager not in (_KUBECTL, _DECUBE):
        return apply(live, config, kind, writer, is_forced=is_forced)
    own: tuple[str, ...] = ()
    if writer.manager == _DECUBE:
        live, own = _taken_over(live, writer), (_DECUBE,)
    try:
        found = apply(live, config, kind, writer, is_forced=is_forced)
    except Conflicts as conflicts:
        allowed = _allowed(live, kind.shape)
        left = [
            (entry, rest)
            for entry, fields in conflicts.found
            if entry.get("manager") not in own and (rest := difference(fields, allowed))
        ]
        if left:
            raise Conflicts(left) from None
        found = apply(live, config, kind, writer, is_forced=True)
    annotations = found.item["metadata"].get("annotations") or {}
    if not annotations.get(_ANNOTATION):
        return found
    annotations = {**annotations, _ANNOTATION: _encoded(config)}
    metadata = {**found.item["metadata"], "annotations": annotations}
    return Applied({**found.item, "metadata": metadata}, found.entries)


def _taken_over(live: Object, writer: Writer) -> Object:
    """Return an object as if a writer had applied what client-side `kubectl apply` has."""
    managers = read_entries(live["metadata"].get("managedFields"))
    applied = []
    for name, entry in managers.items():
        if entry.get("manager") == _CLIENT_SIDE:
            applied.append(difference(entry["fieldsV1"], _KEPT))
            managers[name] = {**entry, "fieldsV1": intersection(entry["fieldsV1"], _KEPT)}
    if not (taken := union_all(applied)):
        return live
    name = identity(writer.entry(APPLY, {}))
    managers[name] = writer.entry(APPLY, union(managers.get(name, {}).get("fieldsV1", {}), taken))
    entries = [entry for entry in listed_entries(managers) if entry["fieldsV1"]]
    return {**live, "metadata": {**live["metadata"], "managedFields": entries}}


def _allowed(live: Object, shape: Shape) -> Fields:
    """Return the fields that are as kubectl applied them last."""
    annotations = live["metadata"].get("annotations") or {}
    try:
        last, _ = decode_json((annotations.get(_ANNOTATION) or "{}").encode())
        if not isinstance(last, dict) or last.get("apiVersion") != live["apiVersion"]:
            return {}
        fields = without_unmanaged(configured(last, shape))
    except (ValueError, Malformed):
        return {}
    for changed in compare(managed_part(last), managed_part(live), shape):
        fields = difference(fields, changed)
    return fields


def _encoded(config: Object) -> str:
    metadata = dict(config.get("metadata") or {})
    if annotations := metadata.get("annotations"):
        metadata["annotations"] = {
            name: value for name, value in annotations.items() if name != _ANNOTATION
        }
    return f"{as_json({**config, 'metadata': metadata})}\n"
