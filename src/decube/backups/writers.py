"""Which pods write to which claims. Pure."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.kube.pods import all_containers, pvc_name_of_pod_volume

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable

    from decube.kube.api import Pod


def claims_written_by(pod: Pod) -> set[str]:
    """Return the claims that a container of a pod has mounted for writing."""
    written = volumes_written_by(pod)
    return {
        claim
        for volume in pod["spec"].get("volumes", ())
        if volume["name"] in written and not volume.get("persistentVolumeClaim", {}).get("readOnly")
        if (claim := pvc_name_of_pod_volume(pod, volume))
    }


def volumes_written_by(pod: Pod) -> set[str]:
    """Return the names of a pod's volumes that have a mount without `readOnly`."""
    return {
        mount["name"]
        for container in all_containers(pod["spec"])
        for mount in container.get("volumeMounts", ())
        if not mount.get("readOnly")
    }


def group_claims(claims: Collection[str], pods: Iterable[Pod]) -> list[list[str]]:
    """Partition claims so that each pod writes only to those of one group."""
    group_of = {claim: frozenset([claim]) for claim in claims}
    for pod in pods:
        shared = claims_written_by(pod) & group_of.keys()
        merged = frozenset[str]().union(*(group_of[claim] for claim in shared))
        group_of |= dict.fromkeys(merged, merged)
    return sorted(map(sorted, set(group_of.values())))
