"""Gives a deleted volume to a claim.

A new claim is written first, as the user, so that admission and quotas apply. It names a volume
that is not its own yet, so no pod starts with it, and a repeated request completes the work.

An existing claim switches in one write, once the node has confirmed the files. Its volume is
deleted like any other, so a replacement can be undone. If the request is interrupted, no file is
lost: the volume without a claim is `Released`.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple, cast

from decube.access.users import ADMINISTRATORS, User
from decube.kube.deleted_volumes import DELETION, UNDELETER
from decube.kube.deleted_volumes.types import Undeletion
from decube.kube.errors import StatusError, bad_request, ignore_status
from decube.kube.kinds import NAMESPACES, PERSISTENT_VOLUME_CLAIMS, PERSISTENT_VOLUMES, PODS
from decube.kube.local_volumes import (
    DELETED_CLAIM,
    MOVING,
    VolumeDirectoryState,
    is_local_path_volume,
    node_name_of_local_volume,
    to_persistent_volume,
    volume_directory_state,
)
from decube.kube.metadata import (
    CONTROLLER_FIELD_MANAGER,
    annotations_of,
    is_terminating,
    key_of,
    name_of,
    uid_of,
    with_annotations,
    with_metadata,
)
from decube.kube.pods import pods_using_claim, pvc_name_of_pod_volume
from decube.kube.validation.formats import subdomain
from decube.kube.volumes import SELECTED_NODE, new_claim_ref
from decube.registry.options import DeleteOptions, WriteOptions

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.apiserver.deleted_volumes.inventory import Candidate
    from decube.kit.clock import Clock
    from decube.kube.api import ManagedFieldsEntry, PersistentVolume, PersistentVolumeClaim, Pod
    from decube.kube.deleted_volumes.types import UndeleteRequest
    from decube.kube.kinds import ResourceKind
    from decube.registry.cache.listers import ObjectLister
    from decube.registry.service import Registry

_WAIT_S_MAX: Final = 15.0
_POLL_S: Final = 0.05
_UNDELETER: Final = User(name=UNDELETER, groups=(ADMINISTRATORS,), method="internal")


class Requester(NamedTuple):
    """The user of a request. `require` raises unless a verb is allowed in a namespace."""

    user: User
    require: Callable[[ResourceKind, str, str], None]


class Undelete:
    """One request to undelete a volume. Raises `StatusError`."""

    def __init__(
        self,
        objects: tuple[ObjectLister, Registry],
        clock: Clock,
        requester: Requester,
        found: Candidate,
        request: UndeleteRequest,
    ) -> None:
        self._listers, self._registry = objects
        self._clock, self._requester, self._found, self._request = clock, requester, found, request
        self._name, self._node = found.summary.name, found.summary.node
        self._namespace = request.namespace or found.summary.namespace
        self._claim = request.claim or found.summary.claim
        self._notes: list[str] = []
        self._changes_owner = False

    async def run(self) -> Undeletion:
        """Undelete the volume, and return once its claim is bound."""
        if not self._namespace or not self._claim:
            raise bad_request(f"the claim of {self._name} is unknown: add --claim NAMESPACE/NAME")
        if subdomain(self._claim):  # Before a namespace is created for it.
            raise bad_request(f"{self._claim!r} is no valid name of a claim")
        if self._found.volume is not None and is_terminating(self._found.volume):
            raise _conflict(f"{self._name} waits for the agent of {self._node}: start that first")
        self._requester.require(PERSISTENT_VOLUME_CLAIMS, "create", self._namespace)
        has_namespace = await self._ensure_namespace()
        claim = await self._listers.get_from_store(
            PERSISTENT_VOLUME_CLAIMS, self._namespace, self._claim
        )
        if claim is not None and (
            is_terminating(claim) or claim["spec"].get("volumeName") != self._name
        ):
            return await self._replace(claim)
        if claim is None and has_namespace:
            claim = await self._registry.create(
                PERSISTENT_VOLUME_CLAIMS, self._new_claim(), self._as_user()
            )
        if claim is not None and not self._request.dry_run:
            await self._restore_field_managers()
            await self._reserve_volume(claim)
            await self._wait_until_bound()
        return self._result()

    @property
    def _is_same_claim(self) -> bool:
        return f"{self._namespace}/{self._claim}" == self._found.record.claim

    async def _restore_field_managers(self) -> None:
        """Give the fields back to their managers, whose next server-side apply would conflict."""
        entries = cast("list[ManagedFieldsEntry]", self._found.deletion.managed_fields)
        if entries and self._is_same_claim:
            await self._registry.update(
                PERSISTENT_VOLUME_CLAIMS,
                (self._namespace, self._claim),
                lambda claim: with_metadata(claim, {"managedFields": entries}),
                WriteOptions(manager=CONTROLLER_FIELD_MANAGER),
            )

    async def _ensure_namespace(self) -> bool:
        """Return whether the namespace exists now, which it need not after a dry run."""
        if namespace := await self._listers.get_from_store(NAMESPACES, "", self._namespace):
            if is_terminating(namespace):
                raise _conflict(f"the namespace {self._namespace} is being deleted: wait for that")
            if uid_of(namespace) != self._found.deletion.namespace_uid:
                self._requester.require(PERSISTENT_VOLUMES, "create", "")
                self._changes_owner = True
                self._notes.append(
                    f"the present namespace {self._namespace} has never had this volume"
                )
            return True
        self._requester.require(PERSISTENT_VOLUMES, "create", "")
        self._requester.require(NAMESPACES, "create", "")
        new = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": self._namespace}}
        await self._registry.create(NAMESPACES, new, self._as_user())
        self._notes.append(f"the namespace {self._namespace} is new, and has only this claim")
        return not self._request.dry_run

    def _new_claim(self) -> PersistentVolumeClaim:
        """Under another name it has no labels, so that no application takes it for its own."""
        found = self._found
        spec = (found.volume or self._new_volume())["spec"]
        is_same = self._is_same_claim
        size = found.deletion.request or spec["capacity"]["storage"]
        return {
            "apiVersion": "v1",
            "kind": "PersistentVolumeClaim",
            "metadata": {
                "name": self._claim,
                "namespace": self._namespace,
                "labels": dict(found.deletion.labels) if is_same else {},
                "annotations": dict(found.deletion.annotations) if is_same else {},
            },
            "spec": {
                "volumeName": self._name,
                "accessModes": list(spec["accessModes"]),
                "storageClassName": spec.get("storageClassName", ""),
                "resources": {"requests": {"storage": size}},
            },
        }

    def _new_volume(self) -> PersistentVolume:
        state = VolumeDirectoryState.UNDELETING
        volume = to_persistent_volume(self._name, self._node, self._found.record, "Delete", state)
        return {"apiVersion": "v1", "kind": "PersistentVolume", **volume}

    async def _replace(self, claim: PersistentVolumeClaim) -> Undeletion:
        await self._require_replaceable(claim)
        pods = await self._pods() if claim["spec"].get("volumeName") else []
        if not self._request.dry_run:
            await self._reserve_volume(claim)
            await self._switch(claim)
            await self._registry.record_claim_deletion(claim)
            try:
                await self._wait_until_bound()
            finally:  # They write to the replaced volume. Others may have started meanwhile.
                pods = await self._pods() if claim["spec"].get("volumeName") else []
                await self._delete_pods(pods)
        return self._result(claim["spec"].get("volumeName", ""), list(map(name_of, pods)))

    async def _require_replaceable(self, claim: PersistentVolumeClaim) -> None:
        if is_terminating(claim):
            raise _conflict(
                f"the claim {self._claim} is being deleted: wait until its pods have stopped, "
                "or choose another name with --claim"
            )
        if not self._request.replace:
            raise _conflict(
                f"the claim {self._claim} exists: --replace gives it this volume instead of its "
                "own, and --claim NAME creates another claim"
            )
        for kind, verb in (
            (PERSISTENT_VOLUME_CLAIMS, "update"),
            (PERSISTENT_VOLUME_CLAIMS, "delete"),
            (PODS, "delete"),
        ):
            self._requester.require(kind, verb, self._namespace)
        if MOVING in annotations_of(claim):
            raise _conflict(f"the volume of the claim {self._claim} is moving: wait for that")
        name = claim["spec"].get("volumeName")
        own = await self._listers.get_from_store(PERSISTENT_VOLUMES, "", name) if name else None
        if own is not None and not is_local_path_volume(own):
            raise _conflict(f"the claim {self._claim} has no local volume: use --claim NAME")
        await self._require_one_node()

    async def _require_one_node(self) -> None:
        """No node could run a pod whose local volumes are on two nodes."""
        pods = await self._listers.list_objects(PODS, self._namespace)
        others = {
            pvc_name_of_pod_volume(pod, used) or self._claim
            for pod in pods_using_claim(pods, self._claim)
            for used in pod["spec"].get("volumes", ())
        }
        for name in sorted(others - {self._claim}):
            if (node := await self._node_of_claim(name)) not in ("", self._node):
                raise _conflict(
                    f"{self._name} is on the node {self._node}, but the pods of {self._claim} also "
                    f"use the volume {name} on {node}: first run `decube volumes move {name} --to "
                    f"{self._node} -n {self._namespace}`, or create another claim with --claim NAME"
                )

    async def _node_of_claim(self, name: str) -> str:
        """Return the node of a claim's local volume, or ""."""
        claim = await self._listers.get_from_store(PERSISTENT_VOLUME_CLAIMS, self._namespace, name)
        if claim is None or not (bound := claim["spec"].get("volumeName")):
            return ""
        volume = await self._listers.get_from_store(PERSISTENT_VOLUMES, "", bound)
        return node_name_of_local_volume(volume) if volume and is_local_path_volume(volume) else ""

    async def _reserve_volume(self, claim: PersistentVolumeClaim) -> None:
        """Point the volume to a claim, and wait until the node has its directory in place."""
        reference, seen = new_claim_ref(claim), self._found.volume
        options = WriteOptions(manager=CONTROLLER_FIELD_MANAGER)

        def withdraw_deletion(volume: PersistentVolume) -> PersistentVolume:
            is_deleted = volume_directory_state(volume) == VolumeDirectoryState.DELETED
            if seen is None or volume["spec"] != seen["spec"] or is_deleted:
                raise _conflict(f"{self._name} has just changed: repeat the command")
            annotations = dict(annotations_of(volume))
            for key in (DELETION, DELETED_CLAIM):
                annotations.pop(key, None)
            volume = with_metadata(volume, {"annotations": annotations})
            return {**volume, "spec": {**volume["spec"], "claimRef": reference}}

        if seen is not None:
            key = key_of(seen)
            await self._registry.update(PERSISTENT_VOLUMES, key, withdraw_deletion, options)
            return
        await self._wait(lambda volume: volume is None, "its earlier PersistentVolume stays")
        new = self._new_volume()
        new["spec"]["claimRef"] = reference
        await self._registry.create(PERSISTENT_VOLUMES, new, options)
        await self._wait(self._has_directory, f"the agent of {self._node} does not respond")

    def _has_directory(self, volume: PersistentVolume | None) -> bool:
        state = volume_directory_state(volume) if volume else VolumeDirectoryState.MISSING
        if state == VolumeDirectoryState.MISSING:
            raise StatusError("NotFound", f"the files of {self._name} have just been purged")
        return state == VolumeDirectoryState.PRESENT

    async def _switch(self, seen: PersistentVolumeClaim) -> None:
        def switch(claim: PersistentVolumeClaim) -> PersistentVolumeClaim:
            is_same = (uid_of(claim), claim["spec"]) == (uid_of(seen), seen["spec"])
            if not is_same or is_terminating(claim) or MOVING in annotations_of(claim):
                raise _conflict(
                    f"the claim {self._claim} has just changed, and keeps its volume: "
                    f"`decube volumes adopt {self._name}` gives this one to another claim"
                )
            claim = with_annotations(claim, {SELECTED_NODE: self._node})
            return {**claim, "spec": {**claim["spec"], "volumeName": self._name}}

        options = WriteOptions(user=_UNDELETER, manager=CONTROLLER_FIELD_MANAGER)
        await self._registry.update(PERSISTENT_VOLUME_CLAIMS, key_of(seen), switch, options)

    async def _pods(self) -> list[Pod]:
        pods = await self._listers.list_objects(PODS, self._namespace)
        return [pod for pod in pods_using_claim(pods, self._claim) if pod["spec"].get("nodeName")]

    async def _delete_pods(self, pods: list[Pod]) -> None:
        for pod in pods:
            options = DeleteOptions(preconditions={"uid": uid_of(pod)})
            with ignore_status("NotFound"), ignore_status("Conflict"):
                await self._registry.delete(PODS, *key_of(pod), options, self._as_user())

    async def _wait_until_bound(self) -> None:
        await self._wait(
            lambda volume: volume is not None and volume["status"].get("phase") == "Bound",
            f"the claim {self._claim} is not bound yet",
        )

    async def _wait(self, holds: Callable[[PersistentVolume | None], bool], obstacle: str) -> None:
        deadline_s = self._clock.monotonic_s() + _WAIT_S_MAX
        while not holds(await self._listers.get_from_store(PERSISTENT_VOLUMES, "", self._name)):
            if self._clock.monotonic_s() > deadline_s:
                message = f"the undelete of {self._name} is not complete, because {obstacle}"
                raise StatusError("Timeout", f"{message}: see `decube volumes list`")
            await self._clock.sleep(_POLL_S)

    def _as_user(self) -> WriteOptions:
        user, is_dry_run = self._requester.user, self._request.dry_run
        return WriteOptions(user=user, manager="decube-undelete", is_dry_run=is_dry_run)

    def _result(self, replaced_volume: str = "", pods: list[str] | None = None) -> Undeletion:
        return Undeletion(
            name=self._name,
            node=self._node,
            namespace=self._namespace,
            claim=self._claim,
            replaced_volume=replaced_volume,
            deleted_pods=pods or [],
            changes_owner=self._changes_owner,
            notes=self._notes,
        )


def _conflict(message: str) -> StatusError:
    return StatusError("Conflict", message)
