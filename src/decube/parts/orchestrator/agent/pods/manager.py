"""All pods of a node: those that the API wants here, static ones, and all that still run."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final

import structlog

from decube.client.kubernetes.informer import Informer
from decube.kit.errors import DecubeError, Unimplemented
from decube.parts.orchestrator.agent.pods.static_pods import mirrored
from decube.parts.orchestrator.agent.pods.worker import PodWorker
from decube.parts.orchestrator.agent.runtime.cri_config import POD_UID_LABEL
from decube.parts.orchestrator.model.kinds import PODS
from decube.parts.orchestrator.model.metadata import key_of
from decube.parts.orchestrator.model.pods import is_record

if TYPE_CHECKING:
    from decube.client.kubernetes.client import KubernetesClient
    from decube.containers.types import ContainerInstance, Sandbox
    from decube.parts.orchestrator.agent.pods.admission import Admission, Refusal
    from decube.parts.orchestrator.agent.pods.context import Node
    from decube.parts.orchestrator.model.metadata import Object

_LOOK_S: Final = 1.0
_States = dict[str, set[tuple[str, object]]]
"""The parts of each pod, and what they do."""
_log = structlog.get_logger("decube.agent")


class Pods:
    """Has a worker for each pod."""

    def __init__(self, api: KubernetesClient, node: Node, admission: Admission) -> None:
        self._node = node
        self._admission = admission
        node.changed = self._wake
        self._followed = Informer(api, PODS, {"fieldSelector": f"spec.nodeName={node.name}"})
        self._is_complete = False
        """Whether all pods are known that the API wants here."""
        self._has_released = False
        self._workers: dict[str, PodWorker] = {}
        self._tasks: asyncio.TaskGroup

    async def run(self) -> None:
        """Run pods until cancelled. Containers continue. Raises `Unauthenticated`."""
        async with asyncio.TaskGroup() as self._tasks:
            self._keep_static()
            self._tasks.create_task(self._watch_static(), name="agent-static-pods")
            self._tasks.create_task(self._mirror(), name="agent-mirrors")
            self._tasks.create_task(self._watch_runtime(), name="agent-runtime")
            self._tasks.create_task(self._follow_ends(), name="agent-ends")
            async for changes in self._followed.changes():
                for _, pod in changes:
                    if pod is not None and not is_record(pod):
                        self._note(pod)
                self._note_gone()
                self._is_complete = True

    def all(self) -> list[Object]:
        """Return the pods that the API wants here."""
        found = self._followed.objects.values()
        return [pod for pod in found if not is_record(pod) and mirrored(pod) is None]

    def _refusal_of(self, pod: Object) -> Refusal | None:
        others = (worker.pod for worker in self._workers.values() if worker.has_room)
        return self._admission.refusal_of(pod, others)

    def _wake(self, uid: str) -> None:
        if uid in self._workers:
            self._workers[uid].wake()

    def _note(self, pod: Object) -> None:
        wanted = self._node.static.behind(pod)
        if wanted is None:
            return
        uid = wanted["metadata"]["uid"]
        if uid in self._workers:
            self._workers[uid].note(wanted)
        elif wanted is pod:
            self._begin(uid, PodWorker(self._node, pod, self._refusal_of))

    def _note_gone(self) -> None:
        """Tell the workers of pods that nobody wants any more."""
        present = {pod["metadata"]["uid"] for pod in self._followed.objects.values()}
        present |= self._node.static.pods.keys()
        for uid, worker in self._workers.items():
            if uid not in present and not worker.is_gone:
                worker.note(None)

    def _begin(self, uid: str, worker: PodWorker) -> None:
        async def work() -> None:
            try:
                await worker.run()
            finally:
                del self._workers[uid]

        self._workers[uid] = worker
        self._tasks.create_task(work(), name="agent-pod")

    def _keep_static(self) -> None:
        """Begin new static pods, each after the former one with its name has ended."""
        static = self._node.static
        static.read()
        taken = {key_of(worker.pod) for worker in self._workers.values()}
        for uid, pod in static.pods.items():
            if uid not in self._workers and key_of(pod) not in taken:
                taken.add(key_of(pod))
                self._begin(uid, PodWorker(self._node, pod, self._refusal_of))

    async def _watch_static(self) -> None:
        """Notice changes of the directory."""
        while True:
            await asyncio.sleep(_LOOK_S)
            before = self._node.static.pods.keys()
            self._keep_static()
            for uid in before - self._node.static.pods.keys():
                if uid in self._workers:
                    self._workers[uid].note(None)

    async def _mirror(self) -> None:
        """Show static pods in the API, whenever that is reachable."""
        while True:
            await asyncio.sleep(_LOOK_S)
            if not self._is_complete:
                continue
            try:
                await self._node.static.mirror(self._followed.objects)
            except DecubeError as error:
                _log.debug("static pods cannot be shown in the API", error=error.message)

    async def _follow_ends(self) -> None:
        """Notice at once when a container ends, if the runtime reports it."""
        while True:
            try:
                async for uid in self._node.runtime.watch_exits():
                    self._wake(uid)
            except Unimplemented:  # containerd 1.6
                return
            except DecubeError as error:
                _log.debug("the end of containers is not reported", error=error.message)
            await asyncio.sleep(_LOOK_S)

    async def _watch_runtime(self) -> None:
        """Notice what happens to containers, and pods that nobody wants any more."""
        seen: _States = {}
        while True:
            try:
                pods = await self._node.runtime.list_sandboxes({})
                containers = await self._node.runtime.list_containers()
            except DecubeError as error:
                _log.warning("the container runtime does not answer", error=error.message)
                await asyncio.sleep(_LOOK_S)
                continue
            found = _states(pods, containers)
            for uid, state in found.items():
                if uid in self._workers:
                    if seen.get(uid) != state:
                        self._workers[uid].wake()
                elif self._is_complete:
                    pod = next(pod for pod in pods if pod.uid == uid)
                    self._remove(uid, pod.namespace, pod.name)
            self._release_volumes()
            seen = found
            await asyncio.sleep(_LOOK_S)

    def _release_volumes(self) -> None:
        """Remove, once, the volumes of pods that neither the API nor the runtime has any more."""
        if self._has_released or not self._is_complete:
            return
        self._has_released = True
        wanted = self._workers.keys() | self._node.static.pods.keys()
        for uid in self._node.volumes.pods() - wanted:
            self._remove(uid)

    def _remove(self, uid: str, namespace: str = "", name: str = "") -> None:
        """Remove a pod that was deleted while no agent ran here."""
        metadata = {"namespace": namespace, "name": name, "uid": uid}
        spec = {"containers": [], "terminationGracePeriodSeconds": 0}
        pod = {"metadata": metadata, "spec": spec}
        self._begin(uid, PodWorker(self._node, pod, self._refusal_of, is_gone=True))


def _states(pods: list[Sandbox], containers: list[ContainerInstance]) -> _States:
    """Return what the runtime has of each pod. Pods of other programs are left out."""
    found: _States = {}
    uids = {pod.id: pod.uid for pod in pods if POD_UID_LABEL in pod.labels}
    for pod in pods:
        if pod.id in uids:
            found.setdefault(pod.uid, set()).add((pod.id, pod.is_ready))
    for run in containers:
        if run.sandbox_id in uids:
            found[uids[run.sandbox_id]].add((run.id, run.state))
    return found
