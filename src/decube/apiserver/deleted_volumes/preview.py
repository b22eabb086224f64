"""Finds the bound claims that go with the deletion of some objects, and who uses them.

A claim goes if it is named itself, or its volume, its namespace, an owner of it at any depth,
or the definition of an owner's kind.
A Helm release has no owner references, so its HelmChart is found by Helm's annotations.
"""

from __future__ import annotations

from collections import defaultdict
from typing import TYPE_CHECKING, Final

from decube.kit.text import join_abbreviated
from decube.kube.conditions import is_condition_true
from decube.kube.deleted_volumes.deletions import (
    describe_keep_s,
    is_ephemeral_claim,
    keep_s_of_claim,
    keep_s_of_volume,
)
from decube.kube.deleted_volumes.types import AffectedClaim
from decube.kube.kinds import (
    CUSTOM_RESOURCE_DEFINITIONS,
    NODES,
    PERSISTENT_VOLUME_CLAIMS,
    PERSISTENT_VOLUMES,
    PODS,
    STATEFUL_SETS,
)
from decube.kube.local_volumes import (
    FILLS_DISK,
    WITHOUT_DIRECTORY,
    is_local_path_volume,
    node_name_of_local_volume,
    volume_directory_state,
)
from decube.kube.metadata import (
    annotations_of,
    metadata_of,
    name_of,
    namespace_of,
)
from decube.kube.nodes import DISK_PRESSURE
from decube.kube.pods import pods_using_claim, workload_of

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from decube.kube.api import PersistentVolumeClaim
    from decube.kube.deleted_volumes.types import DeletionTarget, Fate
    from decube.kube.kinds import ResourceKind
    from decube.kube.metadata import AnyObject
    from decube.registry.cache.listers import ObjectLister

_Identity = tuple[str, str, str, str]
"""The group, resource, namespace and name of an object."""
_OWNER_DEPTH_MAX: Final = 4
_SCOPES_MAX: Final = 10
_USERS_SHOWN_MAX: Final = 5


class DeletionPreviewer:
    """Shows a user only the claims and pods that they `may_list` in a namespace."""

    def __init__(
        self, listers: ObjectLister, may_list: Callable[[ResourceKind, str], bool]
    ) -> None:
        self._listers, self._may_list = listers, may_list

    async def affected_claims(self, targets: Sequence[DeletionTarget]) -> list[AffectedClaim]:
        """Return the bound claims of a deletion. Raises `StatusError`."""
        deleted: set[_Identity] = set()
        for target in targets:
            if target.replicas is None:
                deleted.add((target.group, target.resource, target.namespace, target.name))
            else:
                deleted.update(await self._claims_lost_by_scaling(target, target.replicas))
        releases = await self._helm_releases(targets)
        scopes = {t.name if t.resource == "namespaces" else t.namespace for t in targets}
        scopes |= {namespace for namespace, _ in releases}
        claims: defaultdict[str, list[PersistentVolumeClaim]] = defaultdict(list)
        for scope in [""] if "" in scopes or len(scopes) > _SCOPES_MAX else sorted(scopes):
            for claim in await self._listers.list_objects(PERSISTENT_VOLUME_CLAIMS, scope):
                if claim.get("status", {}).get("phase") == "Bound":
                    claims[namespace_of(claim)].append(claim)
        return [
            await self._describe(claim)
            for namespace, bound in claims.items()
            if self._may_list(PERSISTENT_VOLUME_CLAIMS, namespace)
            for claim in bound
            if _helm_release_of(claim) in releases or await self._goes_with(claim, deleted)
        ]

    async def _claims_lost_by_scaling(
        self, target: DeletionTarget, replicas: int
    ) -> list[_Identity]:
        namespace = target.namespace
        if target.resource != STATEFUL_SETS.resource or not self._may_list(
            STATEFUL_SETS, namespace
        ):
            return []
        found = await self._listers.get_from_store(STATEFUL_SETS, namespace, target.name)
        spec = found["spec"] if found else {}
        if spec.get("persistentVolumeClaimRetentionPolicy", {}).get("whenScaled") != "Delete":
            return []
        prefixes = {f"{name_of(t)}-{target.name}" for t in spec.get("volumeClaimTemplates", ())}
        start = spec.get("ordinals", {}).get("start", 0)
        stopped = range(start + replicas, start + spec.get("replicas", 1))
        lost = []
        for claim in await self._listers.list_objects(PERSISTENT_VOLUME_CLAIMS, namespace):
            prefix, _, ordinal = name_of(claim).rpartition("-")
            if prefix in prefixes and ordinal.isdecimal() and int(ordinal) in stopped:
                lost.append(("", PERSISTENT_VOLUME_CLAIMS.resource, namespace, name_of(claim)))
        return lost

    async def _helm_releases(self, targets: Sequence[DeletionTarget]) -> set[tuple[str, str]]:
        releases = set()
        for target in targets:
            kind = self._find_kind(target) if target.resource == "helmcharts" else None
            if kind is not None and self._may_list(kind, target.namespace):
                chart = await self._listers.get_from_store(kind, target.namespace, target.name)
                if chart is not None:
                    namespace = chart.get("spec", {}).get("targetNamespace") or target.namespace
                    releases.add((namespace, target.name))
        return releases

    def _find_kind(self, target: DeletionTarget) -> ResourceKind | None:
        name = target.group, target.resource
        return next(
            (k for k in self._listers.served_kinds() if (k.group, k.resource) == name), None
        )

    async def _goes_with(self, claim: PersistentVolumeClaim, deleted: set[_Identity]) -> bool:
        namespace = namespace_of(claim)
        own = {
            ("", "persistentvolumeclaims", namespace, name_of(claim)),
            ("", "persistentvolumes", "", claim["spec"].get("volumeName", "")),
            ("", "namespaces", "", namespace),
        }
        if own & deleted:
            return True
        return not is_ephemeral_claim(claim) and await self._has_owner_in(claim, deleted)

    async def _has_owner_in(self, item: AnyObject, deleted: set[_Identity], depth: int = 1) -> bool:
        for owner in metadata_of(item).get("ownerReferences", ()):
            if kind := self._listers.find_kind(owner["apiVersion"], owner["kind"]):
                namespace = namespace_of(item) if kind.is_namespaced else ""
                if {(kind.group, kind.resource, namespace, owner["name"]), _crd_of(kind)} & deleted:
                    return True
                if depth < _OWNER_DEPTH_MAX and owner.get("controller"):
                    found = await self._listers.get_from_store(kind, namespace, owner["name"])
                    if found is not None and await self._has_owner_in(found, deleted, depth + 1):
                        return True
        return False

    async def _describe(self, claim: PersistentVolumeClaim) -> AffectedClaim:
        namespace, name = namespace_of(claim), name_of(claim)
        pods = []
        if self._may_list(PODS, namespace):
            pods = list(pods_using_claim(await self._listers.list_objects(PODS, namespace), name))
        users = sorted(set(map(workload_of, pods)))
        fate, outcome = await self._fate(claim)
        use = f"is used by {join_abbreviated(users, _USERS_SHOWN_MAX)}" if users else "is bound"
        return AffectedClaim(
            namespace=namespace,
            name=name,
            users=users,
            pods=[name_of(pod) for pod in pods if pod["spec"].get("nodeName")],
            fate=fate,
            summary=f"{use}; {outcome}",
        )

    async def _fate(self, claim: PersistentVolumeClaim) -> tuple[Fate, str]:
        name = claim["spec"].get("volumeName", "")
        volume = await self._listers.get_from_cache_or_store(PERSISTENT_VOLUMES, "", name)
        if volume is None or volume["spec"].get("persistentVolumeReclaimPolicy") == "Retain":
            return "Retained", "its volume is retained"
        if volume_directory_state(volume) in WITHOUT_DIRECTORY:
            return "Empty", "its volume has no files"
        keep_s = min(keep_s_of_claim(claim), keep_s_of_volume(volume))
        if not is_local_path_volume(volume) or not keep_s:
            return "Erased", "its files are erased for good"
        if await self._has_full_disk(node_name_of_local_volume(volume)):
            return "Erased", "its files are erased for good, because the disk of its node is full"
        return "Undeletable", f"its files can be undeleted for {describe_keep_s(keep_s)}"

    async def _has_full_disk(self, name: str) -> bool:
        node = await self._listers.get_from_cache_or_store(NODES, "", name)
        conditions = node.get("status", {}).get("conditions", []) if node else []
        is_filled = any(FILLS_DISK in condition.get("message", "") for condition in conditions)
        return is_filled or is_condition_true(conditions, DISK_PRESSURE)


def _crd_of(kind: ResourceKind) -> _Identity:
    definitions = CUSTOM_RESOURCE_DEFINITIONS
    return definitions.group, definitions.resource, "", f"{kind.resource}.{kind.group}"


def _helm_release_of(claim: PersistentVolumeClaim) -> tuple[str, str]:
    """Return the namespace and name of the release whose removal deletes a claim."""
    annotations = annotations_of(claim)
    if annotations.get("helm.sh/resource-policy") == "keep":
        return "", ""
    namespace, name = (f"meta.helm.sh/release-{field}" for field in ("namespace", "name"))
    return annotations.get(namespace, ""), annotations.get(name, "")
