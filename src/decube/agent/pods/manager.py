"""Starts and wakes the pod workers of a node, like the kubelet's `syncLoop`.

Pods come from an informer and from static pod manifests. Polling the runtime, like the kubelet's
PLEG, detects changed containers and orphaned pods.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final

import structlog

from decube.agent.node_state.admission import (
    PodRejection,
    check_kubelet_admission,
    check_pod_fits_resources,
    find_insufficient_resources,
    pod_requests_with_pod_count,
)
from decube.agent.node_state.resize import PodWithAllocatedRequests, resize_deferral_reason
from decube.agent.pods.preemption import select_pods_to_preempt
from decube.agent.pods.termination import ORPHAN_GRACE_PERIOD_S
from decube.agent.pods.worker import PodAdmitResult, PodWorker
from decube.agent.runtime.cri_config import POD_UID_LABEL
from decube.client.kubernetes.informer import Informer
from decube.kit.errors import DecubeError, Unavailable, Unimplemented
from decube.kit.tasks import wait_for_any
from decube.kube.kinds import NODES, PODS
from decube.kube.metadata import key_of, name_of, namespace_of, uid_of
from decube.kube.pods import (
    has_critical_priority,
    has_no_containers,
    is_scheduled,
    is_terminal,
    pvc_name_of_pod_volume,
)
from decube.kube.resource_lists import is_native_resource

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Mapping

    from decube.agent.pods.context import PodWorkerDependencies
    from decube.agent.pods.termination import PodKillRequest
    from decube.client.kubernetes.client import KubernetesClient
    from decube.cri.types import ContainerInstance, Sandbox
    from decube.kube.api import Node, Pod

_POLL_INTERVAL_S: Final = 1.0
_POLLS_PER_RELIST: Final = 5
"""As short as the kubelet's: the pod's replacement may be running already."""
_NODE_SHUTDOWN: Final = PodRejection("NodeShutdown", "the node is shutting down")
_StatesByPod = dict[str, set[tuple[str, object]]]
"""The id and state of each sandbox and container, by pod uid."""

_log = structlog.get_logger("decube.agent")


class PodManager:
    """Runs one `PodWorker` for each pod on this node."""

    def __init__(
        self,
        api: KubernetesClient,
        node: PodWorkerDependencies,
        allowed_unsafe_sysctls: tuple[str, ...],
        allocatable: Callable[[], Mapping[str, str]],
    ) -> None:
        self.is_shutting_down = False
        """Whether the machine is shutting down, so that new pods are rejected."""
        self._api = api
        self._node = node
        self._allowed_unsafe_sysctls = allowed_unsafe_sysctls
        self._allocatable = allocatable
        self._admission_lock = asyncio.Lock()
        node.wake_worker = node.devices.wake_pod = self._wake_pod_worker
        node.devices.list_pods = self.list_admitted_pods
        self._informer = Informer(api, PODS, {"fieldSelector": f"spec.nodeName={node.name}"})
        self._has_synced = False
        """Whether the informer has listed the pods. Until then, no pod counts as orphaned."""
        self._has_found_orphans = asyncio.Event()
        """Set once all pods that an earlier agent has left behind have a worker."""
        self._workers: dict[str, PodWorker] = {}
        self._tasks: asyncio.TaskGroup

    async def run(self) -> None:
        """Run pods until cancelled, which leaves containers running. Raises `Unauthenticated`."""
        async with asyncio.TaskGroup() as self._tasks:
            self._reload_and_start_static_pods()
            self._tasks.create_task(self._poll_static_pod_manifests(), name="agent-static-pods")
            self._tasks.create_task(self._sync_mirror_pods_periodically(), name="agent-mirrors")
            self._tasks.create_task(self._poll_container_runtime(), name="agent-runtime")
            self._tasks.create_task(self._watch_container_exits(), name="agent-exits")
            self._tasks.create_task(self._resync_on_network_change(), name="agent-host-ips")
            async for changes in self._informer.changes():
                for _, pod in changes:
                    if pod is not None and not has_no_containers(pod):
                        self._handle_pod_update(pod)
                self._handle_removed_pods()
                self._has_synced = True
                for worker in self._workers.values():
                    if worker.has_deferred_resize:
                        worker.wake()

    def list_non_static_pods(self) -> list[Pod]:
        """Return the node's pods with their allocated resources, without mirror pods."""
        uids = map(uid_of, self._informer.objects.values())
        workers = (self._workers[uid] for uid in uids if uid in self._workers)
        return [worker.allocated_pod for worker in workers if not worker.is_static]

    def list_admitted_pods(self) -> list[Pod]:
        """Return the pods that hold resources of the node, with what is allocated to them."""
        workers = self._workers.values()
        return [
            worker.allocated_pod for worker in workers if worker.is_admitted and worker.is_active
        ]

    def list_terminal_pods(self) -> list[Pod]:
        """Return the node's pods whose phase in the API server is `Succeeded` or `Failed`."""
        return list(filter(is_terminal, self._informer.objects.values()))

    def list_pod_workers(self) -> list[PodWorker]:
        """Return the workers of all pods on this node, including static pods."""
        return list(self._workers.values())

    def kill_pod(self, pod: Pod, request: PodKillRequest) -> None:
        """Request that a pod be stopped and marked `Failed`, as for an eviction. Does not wait."""
        if worker := self._workers.get(uid_of(pod)):
            worker.kill(request)

    async def _admit_pod(self, worker: PodWorker) -> PodAdmitResult:
        """Admit or reject a new pod. Raises `DecubeError`."""
        node, extended = None, {}
        is_unscheduled = not is_scheduled(worker.pod)
        is_all_native = all(map(is_native_resource, pod_requests_with_pod_count(worker.pod)))
        if not worker.is_static and (is_unscheduled or not is_all_native):
            # A cached Node could lack a new label or resource. The lock keeps the pods in order.
            async with self._admission_lock:
                stored = await self._api.get(NODES, "", self._node.name)
            node, extended = (
                stored if is_unscheduled else None,
                _allocatable_extended_resources(stored),
            )
        if self.is_shutting_down:
            return PodAdmitResult(_NODE_SHUTDOWN)
        pod = worker.allocated_pod
        others = [
            other for other in self.list_pod_workers() if other.is_active and other is not worker
        ]
        active_pods = [other.allocated_pod for other in others]
        if rejection := check_kubelet_admission(
            pod, active_pods, node, self._allowed_unsafe_sysctls
        ):
            return PodAdmitResult(rejection)
        if worker.is_static or (node is not None and has_critical_priority(pod)):
            return PodAdmitResult(None, self._select_workers_to_preempt(pod, others))
        # Only pods that its scheduler must have counted: it learns about static pods late.
        admitted = (
            other.allocated_pod for other in others if other.is_admitted and not other.is_static
        )
        devices = {name: str(item.admissible) for name, item in self._node.devices.counts().items()}
        allocatable = {**self._allocatable(), **extended, **devices}
        return PodAdmitResult(check_pod_fits_resources(pod, admitted, allocatable))

    def _select_workers_to_preempt(self, pod: Pod, others: list[PodWorker]) -> list[PodWorker]:
        """Return the workers of the pods to preempt for a critical pod; none if it cannot fit."""
        staying = [other for other in others if not other.is_stopping]
        shortages = find_insufficient_resources(
            pod, (other.allocated_pod for other in staying), self._allocatable()
        )
        candidates = (other.allocated_pod for other in staying if not other.is_static)
        victims = select_pods_to_preempt(pod, shortages, candidates)
        return [self._workers[uid_of(victim)] for victim in victims]

    def _reason_to_defer_resize(self, pod: Pod) -> str:
        """Return why a pod's in-place resize does not fit on the node now, or "" if it fits."""
        allocations = [
            PodWithAllocatedRequests(worker.pod, pod_requests_with_pod_count(worker.allocated_pod))
            for worker in self._workers.values()
            if worker.is_active
        ]
        return resize_deferral_reason(pod, allocations, self._allocatable())

    async def _raise_if_deleted_pod_still_uses_pvcs(self, pod: Pod) -> None:
        """Raise `Unavailable` while a deleted but still running pod may write to `pod`'s PVCs.

        After a backup restore or a forced deletion, no controller can wait for such a pod.
        """
        if not (claims := _pvc_names_of_pod(pod)):
            return
        await self._has_found_orphans.wait()
        for worker in self._workers.values():
            other = worker.pod
            if not worker.is_gone_from_api_but_still_running or namespace_of(other) != namespace_of(
                pod
            ):
                continue
            is_spec_unknown = not other["spec"]["containers"]
            if is_spec_unknown or claims & _pvc_names_of_pod(other):
                raise Unavailable(f"waiting for the deleted pod {name_of(other)} to stop")

    async def find_pods_that_may_write(self, namespace: str, claims: Collection[str]) -> list[str]:
        """Describe the pods with one of these PVCs that run or can start, also deleted ones."""
        await self._has_found_orphans.wait()
        return [
            f"the pod {name_of(pod)}"
            for worker in self._workers.values()
            if namespace_of(pod := worker.pod) == namespace
            and (worker.is_active or worker.is_gone_from_api_but_still_running)
            and (not pod["spec"]["containers"] or not _pvc_names_of_pod(pod).isdisjoint(claims))
        ]

    def _wake_pod_worker(self, uid: str) -> None:
        if uid in self._workers:
            self._workers[uid].wake()

    def _handle_pod_update(self, api_pod: Pod) -> None:
        pod = self._node.static_pods.static_pod_for_mirror_pod(api_pod)
        if pod is None:
            return
        if worker := self._workers.get(uid_of(pod)):
            worker.update(pod)
        elif pod is api_pod:  # A mirror pod never starts a worker.
            self._start_pod_worker(pod)

    def _handle_removed_pods(self) -> None:
        """Tell pod workers when their pod is gone from the API or the static pod manifests."""
        desired = {uid_of(pod) for pod in self._informer.objects.values()}
        desired |= self._node.static_pods.pods.keys()
        for uid, worker in self._workers.items():
            if uid not in desired and not worker.is_gone:
                worker.update(None)

    def _start_pod_worker(self, pod: Pod, *, is_gone: bool = False) -> None:
        uid, node = uid_of(pod), self._node
        worker = PodWorker(
            node,
            pod,
            self._admit_pod,
            self._reason_to_defer_resize,
            self._raise_if_deleted_pod_still_uses_pvcs,
            is_gone=is_gone,
        )

        async def run_worker() -> None:
            try:
                await worker.run()
            finally:
                del self._workers[uid]

        self._workers[uid] = worker
        self._tasks.create_task(run_worker(), name="agent-pod")

    def _reload_and_start_static_pods(self) -> None:
        """Start each new static pod, unless an older pod with the same name still exists."""
        static_pods = self._node.static_pods
        static_pods.reload()
        if static_pods.pods.keys() <= self._workers.keys():
            return
        taken = {key_of(worker.pod) for worker in self._workers.values()}
        for uid, pod in static_pods.pods.items():
            if uid not in self._workers and key_of(pod) not in taken:
                taken.add(key_of(pod))
                self._start_pod_worker(pod)

    async def _resync_on_network_change(self) -> None:
        """Wake all workers when the node's addresses or pod CIDRs change: pods depend on them."""
        host, pods = self._node.addresses, self._node.pod_cidrs
        while True:
            await wait_for_any(
                host.wait_for_change(host.addresses), pods.wait_for_change(pods.cidrs)
            )
            for worker in self._workers.values():
                worker.wake()

    async def _poll_static_pod_manifests(self) -> None:
        """Start and terminate static pods as their manifests change."""
        while True:
            await asyncio.sleep(_POLL_INTERVAL_S)
            old_uids = self._node.static_pods.pods.keys()
            self._reload_and_start_static_pods()
            for uid in old_uids - self._node.static_pods.pods.keys():
                if uid in self._workers:
                    self._workers[uid].update(None)

    async def _sync_mirror_pods_periodically(self) -> None:
        """Keep a mirror pod for each static pod, whenever the API server is reachable."""
        while True:
            await asyncio.sleep(_POLL_INTERVAL_S)
            if not self._has_synced:
                continue
            try:
                await self._node.static_pods.sync_mirror_pods(self._informer.objects)
            except DecubeError as error:
                _log.debug("cannot sync mirror pods", error=error.message)

    async def _watch_container_exits(self) -> None:
        """Wake a worker as soon as a container exits, if the runtime streams container events."""
        while True:
            try:
                async for uid in self._node.runtime.watch_exits():
                    self._wake_pod_worker(uid)
            except Unimplemented:  # containerd 1.6
                return
            except DecubeError as error:
                _log.debug("cannot watch container events", error=error.message)
            await asyncio.sleep(_POLL_INTERVAL_S)

    async def _poll_container_runtime(self) -> None:
        """Wake the workers of pods whose containers have changed, and remove orphaned pods."""
        old_states: _StatesByPod = {}
        is_responding = True
        while True:
            try:
                with self._node.metrics.measure_duration("pleg_relist_duration_seconds"):
                    sandboxes = await self._node.runtime.list_sandboxes({})
                    containers = await self._node.runtime.list_containers()
            except DecubeError as error:
                if is_responding:
                    _log.warning("the container runtime does not respond", error=error.message)
                is_responding = False
                await asyncio.sleep(_POLL_INTERVAL_S)
                continue
            if not is_responding:
                _log.info("the container runtime responds again")
            is_responding = True
            states = _runtime_states_by_pod_uid(sandboxes, containers)
            for uid, state in states.items():
                if uid in self._workers:
                    if old_states.get(uid) != state:
                        self._workers[uid].wake()
                elif self._has_synced:
                    orphan = next(sandbox for sandbox in sandboxes if sandbox.uid == uid)
                    self._remove_orphaned_pod(uid, orphan.namespace, orphan.name)
            for uid in old_states.keys() - states.keys():
                self._wake_pod_worker(uid)
            self._remove_orphaned_volumes()
            old_states = states
            await self._wait_for_next_relist({item.id: item.state for item in containers})

    async def _wait_for_next_relist(self, container_states: Mapping[str, str]) -> None:
        """Poll container states until one changes, or until the next full relist is due.

        Relisting sandboxes and containers every second would be most of an idle agent's CPU time.
        """
        for _ in range(_POLLS_PER_RELIST - 1):
            await asyncio.sleep(_POLL_INTERVAL_S)
            if not self._has_found_orphans.is_set():
                return  # The agent is starting.
            try:
                if await self._node.runtime.list_container_states() != container_states:
                    return
            except DecubeError:
                return  # The relist reports it.
        await asyncio.sleep(_POLL_INTERVAL_S)

    def _remove_orphaned_volumes(self) -> None:
        """Remove, once after startup, the volumes of pods unknown to the API and the runtime."""
        if self._has_found_orphans.is_set() or not self._has_synced:
            return
        self._has_found_orphans.set()
        desired = self._workers.keys() | self._node.static_pods.pods.keys()
        for uid in self._node.volumes.uids_of_pods_with_volumes() - desired:
            self._remove_orphaned_pod(uid)

    def _remove_orphaned_pod(self, uid: str, namespace: str = "", name: str = "") -> None:
        """Remove a pod that was deleted while no agent was running."""
        pod: Pod = {
            "metadata": {"namespace": namespace, "name": name, "uid": uid},
            "spec": {"containers": [], "terminationGracePeriodSeconds": ORPHAN_GRACE_PERIOD_S},
        }
        self._start_pod_worker(pod, is_gone=True)


def _allocatable_extended_resources(node: Node) -> dict[str, str]:
    allocatable = node.get("status", {}).get("allocatable", {})
    return {name: amount for name, amount in allocatable.items() if not is_native_resource(name)}


def _pvc_names_of_pod(pod: Pod) -> set[str]:
    volumes = pod["spec"].get("volumes", ())
    return {name for volume in volumes if (name := pvc_name_of_pod_volume(pod, volume))}


def _runtime_states_by_pod_uid(
    sandboxes: list[Sandbox], containers: list[ContainerInstance]
) -> _StatesByPod:
    """Group sandbox and container states by pod uid, ignoring sandboxes of other programs."""
    states: _StatesByPod = {}
    pod_uids = {sandbox.id: sandbox.uid for sandbox in sandboxes if POD_UID_LABEL in sandbox.labels}
    for sandbox in sandboxes:
        if sandbox.id in pod_uids:
            states.setdefault(sandbox.uid, set()).add((sandbox.id, sandbox.is_ready))
    for instance in containers:
        if instance.sandbox_id in pod_uids:
            states[pod_uids[instance.sandbox_id]].add((instance.id, instance.state))
    return states
