"""Runs the pods of all simulated nodes.

Each pod has a time at which something happens to it next. What happens is written through the API,
as kubelets do, and the answer comes back as a change of the pod.
"""

from __future__ import annotations

import asyncio
import heapq
from contextlib import suppress
from typing import TYPE_CHECKING, Final

import structlog

from decube.client.kubernetes.informer import Informer
from decube.kit.errors import Conflict, DecubeError, NotFound, Unavailable
from decube.parts.orchestrator.model.kinds import PODS
from decube.parts.orchestrator.node_state.pod_status import delete_terminated_pod, patch_pod_status
from decube.parts.orchestrator.simulation.nodes import host_address
from decube.parts.orchestrator.simulation.pod_lifecycle import Step, next_step
from decube.parts.orchestrator.simulation.pod_network import REFUSED, Addresses, HostPorts
from decube.parts.orchestrator.simulation.pod_status import Host

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.client.kubernetes.client import KubernetesClient
    from decube.client.kubernetes.informer import Change
    from decube.kit.clock import Clock
    from decube.parts.orchestrator.model.metadata import Object, ObjectKey


_RETRY_S: Final = 1.0
_IDLE_S: Final = 60.0
_AT_ONCE_MAX: Final = 32
_log = structlog.get_logger("decube.simulation")


class Kubelets:
    """The agents of simulated nodes, which have numbers by name."""

    def __init__(self, api: KubernetesClient, clock: Clock, nodes: Mapping[str, int]) -> None:
        self._api = api
        self._clock = clock
        self._nodes = nodes
        self._pods = Informer(api, PODS, {"fieldSelector": "spec.nodeName!="})
        self._addresses = Addresses()
        self._ports = HostPorts()
        self._places: dict[ObjectKey, int] = {}
        self._due: dict[ObjectKey, float] = {}
        self._order: list[tuple[float, ObjectKey]] = []
        self._changed = asyncio.Event()
        self._ready: asyncio.Queue[ObjectKey] = asyncio.Queue(_AT_ONCE_MAX)

    async def run(self) -> None:
        """Run pods until cancelled. Raises `Unauthenticated`."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._follow(), name="simulated-pods-seen")
            tasks.create_task(self._wait_for_due(), name="simulated-pods-due")
            for number in range(_AT_ONCE_MAX):
                tasks.create_task(self._work(), name=f"simulated-pods-{number}")

    def pods(self) -> list[Object]:
        """Return the pods on these nodes."""
        found = self._pods.objects
        return [found[key] for key in self._places if key in found]

    async def _follow(self) -> None:
        """Look at each pod that changes."""
        async for changes in self._pods.changes():
            for change in changes:
                self._note(change)

    def _note(self, change: Change) -> None:
        key, pod = change
        if pod is None:
            node = self._places.pop(key, None)
            if node is not None:
                self._due.pop(key, None)
                self._addresses.release(node, key)
                self._ports.release(key)
            return
        node = self._nodes.get(pod["spec"]["nodeName"])
        if node is None:
            return
        if key not in self._places:
            self._addresses.note(node, key, pod.get("status", {}).get("podIP", ""))
        self._places[key] = node
        if pod.get("status", {}).get("phase") in ("Succeeded", "Failed"):
            self._ports.release(key)
        elif _has_containers(pod):
            self._ports.claim(node, key, pod)
        self._set_due(key, 0.0)

    def _set_due(self, key: ObjectKey, after_s: float) -> None:
        self._due[key] = due = self._clock.monotonic_s() + after_s
        heapq.heappush(self._order, (due, key))
        self._changed.set()

    async def _wait_for_due(self) -> None:
        """Pass each pod that is due to one of the tasks that work."""
        while True:
            now = self._clock.monotonic_s()
            if not self._order or self._order[0][0] > now:
                self._changed.clear()
                with suppress(TimeoutError):
                    async with asyncio.timeout(self._order[0][0] - now if self._order else _IDLE_S):
                        await self._changed.wait()
                continue
            due, key = heapq.heappop(self._order)
            if self._due.get(key) == due:
                del self._due[key]
                await self._ready.put(key)

    async def _work(self) -> None:
        """Advance the pods that are due, one after the other."""
        while True:
            await self._advance(await self._ready.get())

    async def _advance(self, key: ObjectKey) -> None:
        """Let a pod do what it does now."""
        pod, node = self._pods.objects.get(key), self._places.get(key)
        if pod is None or node is None:
            return
        host = Host(host_address(node), self._addresses.of(node, key))
        step = next_step(pod, host, self._clock.now())
        starts = _has_containers(step.pod) and not _has_containers(pod)
        if starts and not self._ports.claim(node, key, pod):
            step = Step({**pod, "status": {**pod["status"], **REFUSED}})
        if step.again_s is not None:
            self._set_due(key, step.again_s)
        if step.pod is None:
            return
        try:
            await self._write(pod, step.pod)
        except (Conflict, NotFound):
            return  # its change is on the way
        except Unavailable:
            self._set_due(key, _RETRY_S)  # the follower logs it once for all pods
        except DecubeError as error:
            _log.warning("a pod could not be changed", pod="/".join(key), error=str(error))
            self._set_due(key, _RETRY_S)

    async def _write(self, before: Object, pod: Object) -> None:
        """Write the new status of a pod, or delete it when it has stopped."""
        if pod["metadata"].get("deletionGracePeriodSeconds") == 0:
            await delete_terminated_pod(self._api, pod)
        else:
            await patch_pod_status(self._api, before, pod["status"], ("uid", "resourceVersion"))


def _has_containers(pod: Object | None) -> bool:
    """Return whether a node has accepted a pod."""
    return pod is not None and bool(pod.get("status", {}).get("containerStatuses"))
