"""The pods of a StatefulSet: each has a number, a name that stays, and its own claims."""

from __future__ import annotations

import copy
from typing import TYPE_CHECKING, Any, Final

from decube.parts.orchestrator.controllers.workloads.history import HASH
from decube.parts.orchestrator.controllers.workloads.pods import pod_of
from decube.parts.orchestrator.model.metadata import controller_reference, name_of

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.parts.orchestrator.model.metadata import Object

_NAME_LABEL: Final = "statefulset.kubernetes.io/pod-name"
_INDEX_LABEL: Final = "apps.kubernetes.io/pod-index"


def ordinal_of(owner: Object, pod: Object) -> int | None:
    """Return the number of a pod, None if its name is not one of the owner's."""
    start, _, number = name_of(pod).rpartition("-")
    is_own = start == name_of(owner) and number.isascii() and number.isdecimal()
    return int(number) if is_own else None


def revision_of(pod: Object) -> str:
    """Return the name of the revision that a pod has."""
    text: str = pod["metadata"].get("labels", {}).get(HASH, "")
    return text


def numbered_pod(owner: Object, ordinal: int, template: dict[str, Any], revision: str) -> Object:
    """Return a new pod."""
    name = f"{name_of(owner)}-{ordinal}"
    pod = pod_of(owner, template, name)
    own = {HASH: revision, _NAME_LABEL: name, _INDEX_LABEL: f"{ordinal}"}
    pod["metadata"]["labels"] = {**pod["metadata"]["labels"], **own}
    spec = pod["spec"]
    spec["hostname"] = name
    if service := owner["spec"].get("serviceName"):
        spec["subdomain"] = service
    volumes = {
        title: {"name": title, "persistentVolumeClaim": {"claimName": name_of(claim)}}
        for title, claim in claims_of(owner, ordinal)
    }
    others = [one for one in spec.get("volumes", ()) if one["name"] not in volumes]
    if volumes or others:
        spec["volumes"] = [*volumes.values(), *others]
    return pod


def claims_of(owner: Object, ordinal: int) -> Iterator[tuple[str, Object]]:
    """Yield the claims of a pod, with the names of their volumes."""
    selected = owner["spec"]["selector"].get("matchLabels", {})
    for template in owner["spec"].get("volumeClaimTemplates", ()):
        title = name_of(template)
        metadata = template["metadata"]
        yield (
            title,
            {
                "metadata": {
                    "name": f"{title}-{name_of(owner)}-{ordinal}",
                    "namespace": owner["metadata"]["namespace"],
                    "labels": {**metadata.get("labels", {}), **selected},
                    "annotations": metadata.get("annotations", {}),
                },
                "spec": copy.deepcopy(template["spec"]),
            },
        )


def claim_owner(owner: Object, ordinal: int, pod: Object | None) -> dict[str, Any] | None:
    """Return what a claim is deleted with, by the policy of the StatefulSet; None if it stays."""
    policy = owner["spec"].get("persistentVolumeClaimRetentionPolicy", {})
    start = first_ordinal(owner)
    if start <= ordinal < start + owner["spec"]["replicas"]:
        return controller_reference(owner) if policy.get("whenDeleted") == "Delete" else None
    return controller_reference(pod) if pod and policy.get("whenScaled") == "Delete" else None


def first_ordinal(owner: Object) -> int:
    """Return the number of the first pod."""
    number: int = owner["spec"].get("ordinals", {}).get("start", 0)
    return number
