"""Restores the files of volumes.

A new claim names a PersistentVolume that does not exist yet, so no pod can be scheduled with it.
That volume is created when its files are complete. An existing volume changes by a rename.
"""

from __future__ import annotations

import hashlib
from collections import Counter, defaultdict
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from msgspec.structs import replace

from decube.backups import annotations as names
from decube.backups.protocol import RestoreTask, VolumeTarget, relative_path
from decube.backups.server.nodes import ProgressByClaim, run_on_nodes
from decube.kit.errors import AlreadyExists, Conflict, Invalid, NotFound
from decube.kit.text import join_abbreviated
from decube.kube.databases.instances import database_of, is_instance, primary_claim
from decube.kube.databases.replicated import CLUSTER_SUFFIX
from decube.kube.deleted_volumes.deletions import new_claim_deletion
from decube.kube.fencing.marks import can_fence
from decube.kube.kinds import (
    NAMESPACES,
    NODES,
    PERSISTENT_VOLUME_CLAIMS,
    PERSISTENT_VOLUMES,
    PODS,
    RESOURCE_QUOTAS,
    STORAGE_CLASSES,
)
from decube.kube.local_volumes import (
    VolumeDirectoryState,
    is_local_path_volume,
    local_volume_path_and_affinity,
    new_local_volume_metadata,
    node_name_of_local_volume,
    volume_directory_state,
)
from decube.kube.metadata import annotations_of, is_terminating, name_of, uid_of
from decube.kube.nodes import is_node_ready
from decube.kube.pods import pods_using_claim, workload_of
from decube.kube.replicated_volumes import copy_node_of
from decube.kube.volume_kinds import (
    VolumeKind,
    image_spec_of,
    kind_for_claim,
    kind_on_node,
    with_kind,
)
from decube.kube.volumes import (
    LOCAL_PROVISIONER,
    SELECTED_NODE,
    SUPPORTS_LOCAL_VOLUMES,
    new_provisioned_volume,
    storage_class_of,
)
from decube.object_transfer.items import merged

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from decube.backups.server.context import BackupContext
    from decube.backups.types import Backup, Restore, Volume
    from decube.client.kubernetes.client import KubernetesClient
    from decube.client.kubernetes.resource import Object
    from decube.kube.api import Node, PersistentVolume, PersistentVolumeClaim, StorageClass

_PODS_SHOWN_MAX: Final = 5


class _Destination(NamedTuple):
    """Where a saved volume goes. Without a `volume`, the claim gets a new one."""

    saved: Volume
    name: str
    node: str
    claim: PersistentVolumeClaim | None
    volume: PersistentVolume | None


class VolumeRestorer:
    """The volumes of one restore. Claims are written as the user. Raises `DecubeError`."""

    def __init__(
        self,
        context: BackupContext,
        restore: Restore,
        admin: KubernetesClient,
        user: KubernetesClient,
    ) -> None:
        self._context, self._restore, self._admin, self._user = context, restore, admin, user
        self._request, self._namespace = restore.request, restore.target
        self._namespace_uid = ""
        self._classes: dict[str, StorageClass] = {}
        self._nodes: dict[str, Node] = {}
        self._new_nodes: dict[str, str] = {}
        """By a node in the backup. Volumes that one pod may need together stay together."""
        self._destinations: list[_Destination] = []
        self.results: dict[str, Volume] = {volume.name: volume for volume in restore.volumes}

    async def plan(self, volumes: Sequence[Volume], manifests: Mapping[str, Object]) -> None:
        """Find the destination of each volume, or raise. It changes nothing."""
        self._nodes = {name_of(node): node for node in (await self._admin.list(NODES, {}))[0]}
        self._classes = {
            name_of(found): found
            for found in (await self._admin.list(STORAGE_CLASSES, {}))[0]
            if found["provisioner"] == LOCAL_PROVISIONER
        }
        with suppress(NotFound):
            self._namespace_uid = uid_of(await self._admin.get(NAMESPACES, "", self._namespace))
        claims, _ = await self._admin.list(PERSISTENT_VOLUME_CLAIMS, {}, self._namespace)
        for saved in volumes:
            name = self._request.to_volume or _present_name(manifests[saved.name], claims)
            if name not in self.results:
                await self._plan_volume(saved, name)

    async def run(
        self, backup: Backup, manifests: Mapping[str, Object], progress: ProgressByClaim
    ) -> None:
        """Restore the planned volumes. `manifests` are the claims of the backup, by name."""
        if not self._destinations:
            return
        self._namespace_uid = uid_of(await self._admin.get(NAMESPACES, "", self._namespace))
        targets: defaultdict[str, list[VolumeTarget]] = defaultdict(list)
        new_volumes = []
        for destination in self._destinations:
            saved, volume = destination.saved, destination.volume
            if volume is None:
                claim = await self._reserve(destination, manifests[saved.name])
                new_volumes.append(volume := self._new_volume(claim, destination))
            is_new = destination.volume is None
            target = VolumeTarget(
                destination.name, name_of(volume), saved.snapshot, saved.owner, is_new
            )
            target = replace(target, image=image_spec_of(volume))
            if destination.claim is not None and not is_new:
                quotas, _ = await self._admin.list(RESOURCE_QUOTAS, {}, self._namespace)
                deletion = new_claim_deletion(destination.claim, self._namespace_uid, quotas)
                target = replace(target, replaced=deletion)
            targets[destination.node].append(target)
        request, context = self._request, self._context
        paths = {
            relative_path(path): relative_path(request.to_path or path) for path in request.paths
        }
        repository = context.repository(backup.namespace, "volumes", backup.holder)
        async with context.open(repository, "read") as (session, access):
            tasks = {
                node: RestoreTask(access, self._namespace, volumes, paths, request.overwrite)
                for node, volumes in targets.items()
            }
            await session.run(run_on_nodes(context, tasks, progress, is_all_or_nothing=True))
        for volume in new_volumes:
            with suppress(AlreadyExists):  # The client has repeated the request.
                await self._admin.create(PERSISTENT_VOLUMES, "", volume)
        for saved, name, node, _, _ in self._destinations:
            restored = replace(saved, name=name, node=node, state="Restored")
            # The figures of the backup are those of the whole volume.
            self.results[name] = replace(restored, files=0, size_bytes=0) if paths else restored

    async def _plan_volume(self, saved: Volume, name: str) -> None:
        claim = volume = None
        with suppress(NotFound):
            claim = await self._admin.get(PERSISTENT_VOLUME_CLAIMS, self._namespace, name)
            if volume_name := claim["spec"].get("volumeName"):
                volume = await self._admin.get(PERSISTENT_VOLUMES, "", volume_name)
        if claim is not None and is_terminating(claim):
            raise Conflict(f"the claim {name} is being deleted: restore again when it is gone")
        if claim is None or (volume is None and self._is_unused(claim)):
            self._storage_class(saved, claim)
            self._require_request_fits_new_volume(name)
            self._destinations.append(_Destination(saved, name, self._node_for(saved), claim, None))
            return
        if volume is None or (volume["spec"].get("claimRef") or {}).get("uid") != uid_of(claim):
            raise Conflict(f"the claim {name} is not bound to its volume: delete it first")
        await self._plan_bound_volume(saved, claim, volume)

    async def _plan_bound_volume(
        self, saved: Volume, claim: PersistentVolumeClaim, volume: PersistentVolume
    ) -> None:
        name, node, request = name_of(claim), node_name_of_local_volume(volume), self._request
        is_missing = volume_directory_state(volume) == VolumeDirectoryState.MISSING
        if annotations_of(claim).get(names.RESTORE) == self._restore.id:  # an earlier attempt
            self.results[name] = replace(saved, name=name, node=node, state="Restored")
        elif request.overwrite or request.paths or is_missing:
            if not is_local_path_volume(volume):
                raise Invalid(f"{name} is no built-in local volume: use --to-volume")
            if not self._is_ready(node):
                raise Conflict(f"the volume {name} is on the node {node}, which is not ready")
            if kind_on_node(volume) != VolumeKind.DIRECTORY and not can_fence(self._nodes[node]):
                # Disk images came with fences. An older agent would drop the link to this one.
                raise Conflict(f"{name} is a disk image: upgrade the agent of {node} again first")
            if is_missing and copy_node_of(volume) and not request.overwrite:
                raise Conflict(
                    f"the files of {name} are missing, but its copy on {copy_node_of(volume)} may "
                    "be newer than this backup",
                    hint=f"use it with `decube volumes promote {name} -n {self._namespace}`, or "
                    "replace it with --overwrite",
                )
            if not request.paths and not is_missing:
                await self._require_no_pods(name)
            self._destinations.append(_Destination(saved, name, node, claim, volume))
        elif request.volume:
            raise Conflict(f"the volume {name} exists: use --to-volume or --overwrite")
        else:
            message = "it exists, and keeps its files: --overwrite replaces them"
            self.results[name] = replace(saved, node=node, state="Kept", message=message)

    def _require_request_fits_new_volume(self, name: str) -> None:
        request = self._request
        if request.paths and not request.to_volume:  # Its pods would start on these files alone.
            raise Conflict(
                f"the claim {name} has no volume: restore all of it without --path, or name a new "
                "claim with --to-volume"
            )
        if request.to_path:
            raise Invalid(f"--to-path needs a volume that exists, and {name} has none")

    def _is_unused(self, claim: PersistentVolumeClaim) -> bool:
        """Return whether a claim has never had files: it is new, or a failed restore's."""
        if claim.get("status", {}).get("phase", "Pending") != "Pending":
            return False
        if not (volume := claim["spec"].get("volumeName")):
            return SELECTED_NODE not in annotations_of(claim)
        return volume == self._volume_name(name_of(claim), annotations_of(claim).get(names.RESTORE))

    def _volume_name(self, claim: str, restore: str | None) -> str:
        """No claim of another namespace can lead to this name, and so to these files."""
        digest = hashlib.sha256(f"{self._namespace_uid}/{claim}/{restore}".encode()).hexdigest()
        return f"pvc-{digest[:32]}"

    async def _require_no_pods(self, claim: str) -> None:
        everyone, _ = await self._admin.list(PODS, {}, self._namespace)
        if not (pods := list(pods_using_claim(everyone, claim))):
            return
        shown = join_abbreviated(list(map(name_of, pods)), _PODS_SHOWN_MAX)
        subject = f"pods {shown} use" if len(pods) > 1 else f"pod {shown} uses"
        workloads = sorted({workload_of(pod) for pod in pods if not is_terminating(pod)})
        commands = " and ".join(_command_to_stop(name, self._namespace) for name in workloads)
        if is_instance(pods[0]) and commands:
            service = database_of(pods[0]).removesuffix(CLUSTER_SUFFIX)
            commands = f"`decube apps scale {service}=0 -n {self._namespace}`"
        remedy = f"first run {commands}" if commands else "wait until that has stopped"
        raise Conflict(f"{subject} the volume {claim}: {remedy}")

    def _storage_class(self, saved: Volume, claim: PersistentVolumeClaim | None) -> str:
        if claim is not None:
            if storage_class_of(claim) not in self._classes:
                raise Invalid(f"the claim {name_of(claim)} has no local class: use --to-volume")
            return storage_class_of(claim)
        if not self._classes:
            raise Conflict("the cluster has no StorageClass of local volumes: add a node first")
        return saved.storage_class if saved.storage_class in self._classes else min(self._classes)

    def _is_ready(self, name: str) -> bool:
        node = self._nodes.get(name)
        if node is None or SUPPORTS_LOCAL_VOLUMES not in annotations_of(node):
            return False
        return is_node_ready(node)

    def _node_for(self, saved: Volume) -> str:
        """Return the requested node, the volume's earlier one, or the one that got the fewest."""
        if requested := self._request.node:
            if not self._is_ready(requested):
                raise Conflict(f"no node {requested} is ready: see `decube nodes list`")
            return requested
        specs = {name: self._nodes[name].get("spec", {}) for name in self._nodes}
        usable = [
            n for n, spec in specs.items() if self._is_ready(n) and not spec.get("unschedulable")
        ]
        if saved.node in usable:
            return saved.node
        if not usable:
            raise Conflict("no node is ready for the volumes: see `decube nodes list`")
        load = Counter(destination.node for destination in self._destinations)
        best = min(usable, key=lambda name: (bool(specs[name].get("taints")), load[name], name))
        return self._new_nodes.setdefault(saved.node, best)

    async def _reserve(self, destination: _Destination, manifest: Object) -> PersistentVolumeClaim:
        """Return the claim, which now waits for its restored volume."""
        claim, name, restore = destination.claim, destination.name, self._restore.id
        if claim is not None and claim["spec"].get("volumeName"):
            return claim
        metadata: dict[str, Any] = {"annotations": {names.RESTORE: restore}}
        spec = {"volumeName": self._volume_name(name, restore)}
        change = {"metadata": metadata, "spec": spec}
        if claim is not None:
            metadata["resourceVersion"] = claim["metadata"]["resourceVersion"]
            return await self._user.patch(PERSISTENT_VOLUME_CLAIMS, self._namespace, name, change)
        metadata |= {"name": name, "namespace": self._namespace, "managedFields": None}
        spec["storageClassName"] = self._storage_class(destination.saved, None)
        if self._request.to_volume and is_instance(manifest):  # No database must start from it.
            metadata["labels"] = None
        body = merged(manifest, change)
        return await self._user.create(PERSISTENT_VOLUME_CLAIMS, self._namespace, body)

    def _new_volume(
        self, claim: PersistentVolumeClaim, destination: _Destination
    ) -> PersistentVolume:
        node = destination.node
        name, storage_class = claim["spec"]["volumeName"], self._classes[storage_class_of(claim)]
        source = local_volume_path_and_affinity(node, name)
        volume = new_provisioned_volume(claim, storage_class, source)
        metadata = new_local_volume_metadata(node, name, VolumeDirectoryState.PRESENT)
        kind = kind_for_claim(claim, storage_class)
        return with_kind({**volume, "metadata": metadata}, kind, destination.saved.disk_bytes_max)


def _present_name(saved: Object, claims: Sequence[PersistentVolumeClaim]) -> str:
    """Return the claim for saved files. A replicated database can have another primary by now."""
    database = database_of(saved)
    return name_of((database and primary_claim(claims, database)) or saved)


def _command_to_stop(workload: str, namespace: str) -> str:
    if workload.partition("/")[0] in ("deployment", "statefulset", "replicaset"):
        return f"`decube scale {workload} --replicas 0 -n {namespace}`"
    return f"`decube delete {workload} -n {namespace}`"
