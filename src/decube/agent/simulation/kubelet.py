"""Plays the kubelet for all simulated nodes, with one pod informer and one timer queue.

A pod is synced when it changes or its timer expires. The new status is written through the API, as
a kubelet would, and comes back as a watch event that triggers the next sync.
"""

from __future__ import annotations

import asyncio
import heapq
from collections import defaultdict
from typing import TYPE_CHECKING, Final

import structlog

from decube.agent.node_state.admission import PodRejection, check_kubelet_admission
from decube.agent.node_state.pod_status import force_delete_terminated_pod, patch_pod_status
from decube.agent.node_state.resize import resize_deferral_reason
from decube.agent.simulation.nodes import node_ip_for_index
from decube.agent.simulation.pod_lifecycle import simulate_pod_sync
from decube.agent.simulation.pod_network import PodIPAllocator
from decube.agent.simulation.pod_references import find_unresolved_reference, waits_for_reference
from decube.agent.simulation.pod_resize import (
    does_resize_increase_requests,
    pod_with_allocated_requests,
)
from decube.agent.simulation.pod_status import PodAddresses
from decube.client.kubernetes.informer import Informer
from decube.kit.errors import Conflict, DecubeError, NotFound, Unavailable
from decube.kit.tasks import wait_at_most
from decube.kube.kinds import NODES, PODS
from decube.kube.metadata import key_of, uid_of
from decube.kube.pods import has_no_containers, is_active, is_scheduled, is_terminal

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.client.kubernetes.client import KubernetesClient
    from decube.kit.clock import Clock
    from decube.kube.api import Pod
    from decube.kube.metadata import ObjectKey

_RETRY_S: Final = 1.0
_REFERENCE_RETRY_S: Final = 2.0
_IDLE_S: Final = 60.0
_WORKERS: Final = 32
_log = structlog.get_logger("decube.simulation")


class SimulatedKubelet:
    """Acts as the kubelet of simulated nodes: updates pod statuses, but runs no containers.

    `nodes` maps each node's name to the index that determines its IP and pod CIDR.
    """

    def __init__(
        self,
        api: KubernetesClient,
        clock: Clock,
        nodes: Mapping[str, int],
        families: tuple[str, ...],
    ) -> None:
        self._api = api
        self._clock = clock
        self._nodes = nodes
        self._families = families
        self._informer = Informer(api, PODS, {"fieldSelector": "spec.nodeName!="})
        self._pod_ips = PodIPAllocator()
        self._admitted: defaultdict[int, dict[ObjectKey, Pod]] = defaultdict(dict)
        """The pods that take resources and host ports, by node."""
        self._node_of_pod: dict[ObjectKey, int] = {}
        self._due_s: dict[ObjectKey, float] = {}
        self._timers: list[tuple[float, ObjectKey]] = []
        self._timers_changed = asyncio.Event()
        self._work_queue: asyncio.Queue[ObjectKey] = asyncio.Queue(_WORKERS)

    async def run(self) -> None:
        """Sync pods until cancelled. Raises `Unauthenticated`."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._watch_pods(), name="simulated-pods-watch")
            tasks.create_task(self._run_requeue_timer_loop(), name="simulated-pods-timers")
            for index in range(_WORKERS):
                tasks.create_task(self._run_pod_sync_worker(), name=f"simulated-pods-{index}")

    def bound_pods(self) -> list[Pod]:
        """Return the pods that are bound to the simulated nodes."""
        cached = self._informer.objects
        return [cached[key] for key in self._node_of_pod if key in cached]

    async def _watch_pods(self) -> None:
        async for changes in self._informer.changes():
            for key, pod in changes:
                if pod is None:
                    self._on_pod_deleted(key)
                else:
                    self._on_pod_updated(key, pod)

    def _on_pod_deleted(self, key: ObjectKey) -> None:
        node = self._node_of_pod.pop(key, None)
        if node is not None:
            self._due_s.pop(key, None)
            self._pod_ips.release(node, key)
            self._admitted[node].pop(key, None)

    def _on_pod_updated(self, key: ObjectKey, pod: Pod) -> None:
        node = self._nodes.get(pod["spec"]["nodeName"])
        if node is None:
            return
        if key not in self._node_of_pod:
            for pod_ip in pod.get("status", {}).get("podIPs", ()):
                self._pod_ips.reserve_existing_ip(node, key, pod_ip["ip"])
        self._node_of_pod[key] = node
        if not is_terminal(pod) and (_has_pod_started(pod) or self._is_pod_admitted(node, pod)):
            self._admitted[node][key] = pod
        else:
            self._admitted[node].pop(key, None)
        self._requeue_pod(key, 0.0)

    def _requeue_pod(self, key: ObjectKey, after_s: float) -> None:
        self._due_s[key] = due_s = self._clock.monotonic_s() + after_s
        heapq.heappush(self._timers, (due_s, key))
        self._timers_changed.set()

    async def _run_requeue_timer_loop(self) -> None:
        """Put each pod back on the work queue when its requeue delay has elapsed."""
        while True:
            wait_s = self._timers[0][0] - self._clock.monotonic_s() if self._timers else _IDLE_S
            if wait_s > 0:
                self._timers_changed.clear()
                await wait_at_most(self._timers_changed.wait(), wait_s)
                continue
            due_s, key = heapq.heappop(self._timers)
            if self._due_s.get(key) == due_s:
                del self._due_s[key]
                await self._work_queue.put(key)

    async def _run_pod_sync_worker(self) -> None:
        while True:
            await self._sync_pod(await self._work_queue.get())

    async def _sync_pod(self, key: ObjectKey) -> None:
        """Compute the next status of a simulated pod, and write it to the API server."""
        pod, node = self._informer.objects.get(key), self._node_of_pod.get(key)
        if pod is None or node is None:
            return
        try:
            if rejection := await self._admit_pod_if_new(node, pod):
                status = rejection.status(pod)
                await self._patch_status_or_delete_pod(pod, {**pod, "status": status})
            else:
                await self._advance_pod_lifecycle(node, pod)
        except Conflict, NotFound:
            return  # The watch will deliver the newer version.
        except Unavailable:
            self._requeue_pod(key, _RETRY_S)  # The informer logs the outage once for all pods.
        except DecubeError as error:
            _log.warning("failed to update a pod", pod="/".join(key), error=str(error))
            self._requeue_pod(key, _RETRY_S)

    async def _admit_pod_if_new(self, node: int, pod: Pod) -> PodRejection | None:
        """Run kubelet admission on a new pod, and return any rejection. Raises `DecubeError`."""
        if not is_active(pod) or has_no_containers(pod) or self._is_pod_admitted(node, pod):
            return None
        name, key = pod["spec"]["nodeName"], key_of(pod)
        api_node = None if is_scheduled(pod) else await self._api.get(NODES, "", name)
        if self._informer.objects.get(key) is not pod or self._is_pod_admitted(node, pod):
            return None  # It has changed meanwhile, and is synced again.
        rejection = check_kubelet_admission(pod, self._admitted[node].values(), api_node)
        if rejection is None:
            self._admitted[node][key] = pod
        return rejection

    def _is_pod_admitted(self, node: int, pod: Pod) -> bool:
        admitted = self._admitted[node].get(key_of(pod))
        return admitted is not None and uid_of(admitted) == uid_of(pod)

    async def _advance_pod_lifecycle(self, node: int, pod: Pod) -> None:
        """Write a simulated pod's next status, and schedule its next sync. Raises `DecubeError`."""
        key, deferral = key_of(pod), await self._resize_deferral_reason(node, pod)
        if self._informer.objects.get(key) is not pod:
            return  # It has changed meanwhile, and is synced again.
        addresses = PodAddresses(
            node_ip_for_index(node), self._pod_ips.allocate(node, key), self._families
        )
        current, is_waiting = pod, waits_for_reference(pod)
        if (
            is_active(pod)
            and not has_no_containers(pod)
            and (is_waiting or not _has_pod_started(pod))
        ):
            if await self._wait_if_reference_is_missing(pod, addresses):
                return
            current = {**pod, "status": {**pod.get("status", {}), "containerStatuses": []}}
        transition = simulate_pod_sync(current, addresses, self._clock.now(), deferral)
        if deferral:
            self._requeue_pod(key, _RETRY_S)
        elif transition.requeue_after_s is not None:
            self._requeue_pod(key, transition.requeue_after_s)
        if transition.pod is not None:
            await self._patch_status_or_delete_pod(pod, transition.pod)

    async def _wait_if_reference_is_missing(self, pod: Pod, addresses: PodAddresses) -> bool:
        """Return whether a pod lacks a ConfigMap, Secret or key. Raises `DecubeError`."""
        if (unresolved := await find_unresolved_reference(pod, self._api.get)) is None:
            return False
        self._requeue_pod(key_of(pod), _REFERENCE_RETRY_S)
        status = unresolved.status(pod, addresses, self._clock.now())
        if status != pod.get("status"):
            await self._patch_status_or_delete_pod(pod, {**pod, "status": status})
        return True

    async def _resize_deferral_reason(self, node: int, pod: Pod) -> str:
        """Return why a pod's resize does not fit on its node, or "". Raises `DecubeError`."""
        if not does_resize_increase_requests(pod) or not is_active(pod):
            return ""
        status = (await self._api.get(NODES, "", pod["spec"]["nodeName"])).get("status", {})
        allocations = list(map(pod_with_allocated_requests, self._admitted[node].values()))
        return resize_deferral_reason(pod, allocations, status.get("allocatable", {}))

    async def _patch_status_or_delete_pod(self, old: Pod, new: Pod) -> None:
        """Patch a pod's status, or delete the pod once it has terminated."""
        if new["metadata"].get("deletionGracePeriodSeconds") == 0:
            await force_delete_terminated_pod(self._api, new)
        else:
            await patch_pod_status(self._api, old, new["status"], ("uid", "resourceVersion"))


def _has_pod_started(pod: Pod) -> bool:
    return bool(pod.get("status", {}).get("containerStatuses"))
