"""Pods of a directory, and their mirrors in the API.

They run whether or not the server answers. A mirror shows the pod to clients, and has its status.
Deleting it changes nothing: the agent creates it again.
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.agent.runtime.plan import ENDED

from decube.kit.errors import AlreadyExists, Conflict, NotFound
from decube.parts.orchestrator.model.kinds import NODES, PODS
from decube.parts.orchestrator.model.metadata import key_of
from decube.parts.orchestrator.node_state.pod_status import delete_terminated_pod

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.parts.orchestrator.agent.pods.manifests import Manifests

    from decube.client.kubernetes.client import KubernetesClient
    from decube.parts.orchestrator.model.metadata import Object

MIRROR: Final = "kubernetes.io/config.mirror"
"""The annotation of a mirror, with the id of the pod."""


class StaticPods:
    """The static pods of a node by their ids, as `pods`."""

    def __init__(self, api: KubernetesClient, manifests: Manifests, node: str) -> None:
        self.pods: dict[str, Object] = {}
        self._api = api
        self._manifests = manifests
        self._node = node
        self._mirrors: dict[str, str] = {}
        """The ids of mirrors by those of the pods."""

    def read(self) -> None:
        """Read the directory again."""
        self.pods = self._manifests.read()
        self._mirrors = {uid: one for uid, one in self._mirrors.items() if uid in self.pods}

    def behind(self, pod: Object) -> Object | None:
        """Return what runs here for a pod of the API: for a mirror, its pod with its status.

        None is a mirror of a pod that is gone.
        """
        if (uid := mirrored(pod)) is None:
            return pod
        found = self.pods.get(uid)
        if found is None or key_of(found) != key_of(pod):
            return None
        self._mirrors[uid] = pod["metadata"]["uid"]
        status = dict(pod.get("status", {}))
        if status.get("phase") in ENDED:
            del status["phase"]  # Only its containers decide.
        return {**found, "status": {**found["status"], **status}}

    def in_api(self, pod: Object) -> Object | None:
        """Return a pod as the API knows it, None if it has no mirror yet."""
        uid = pod["metadata"]["uid"]
        if uid not in self.pods:
            return pod
        if uid not in self._mirrors:
            return None
        return {**pod, "metadata": {**pod["metadata"], "uid": self._mirrors[uid]}}

    def uid_here(self, uid: str) -> str:
        """Return the id that the container runtime has for a pod of the API."""
        return next((own for own, mirror in self._mirrors.items() if mirror == uid), uid)

    async def mirror(self, present: Mapping[tuple[str, str], Object]) -> None:
        """Create missing mirrors, and delete others. Raises `DecubeError`."""
        for pod in list(present.values()):
            uid = mirrored(pod)
            if uid is None:
                continue
            found = self.pods.get(uid)
            is_right = found is not None and key_of(found) == key_of(pod)
            if not is_right or pod["metadata"].get("deletionTimestamp"):
                with suppress(NotFound, Conflict):
                    await delete_terminated_pod(self._api, pod)
        for uid, pod in list(self.pods.items()):
            if key_of(pod) not in present:
                with suppress(AlreadyExists):
                    await self._create(uid, pod)

    async def _create(self, uid: str, pod: Object) -> None:
        node = await self._api.call("GET", NODES.path(name=self._node))
        owner = {
            "apiVersion": "v1",
            "kind": "Node",
            "name": self._node,
            "uid": node["metadata"]["uid"],
            "controller": True,
        }
        metadata = pod["metadata"]
        about = {
            "name": metadata["name"],
            "namespace": metadata["namespace"],
            "labels": metadata.get("labels", {}),
            "annotations": {**metadata["annotations"], MIRROR: uid},
            "ownerReferences": [owner],
        }
        item = {"apiVersion": "v1", "kind": "Pod", "metadata": about, "spec": pod["spec"]}
        await self._api.call("POST", PODS.path(metadata["namespace"]), item)


def mirrored(pod: Object) -> str | None:
    """Return the id of the static pod that a pod of the API shows, None if it is not a mirror."""
    found: str | None = pod["metadata"].get("annotations", {}).get(MIRROR)
    return found
