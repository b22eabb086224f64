"""Moves replicas to the nodes that have too few of them, one at a time in each namespace.

The surge pod is the only state of a move, so the next leader continues it.
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Final

from decube.applications.names import APPLICATION_LABEL
from decube.applications.placement.attempts import Attempts, report_failure
from decube.applications.placement.rebalancing import (
    find_replaced_pod,
    find_targets,
    is_steady,
    new_surge_pod,
    nodes_with_same_image,
    why_replicas_stay,
)
from decube.applications.placement.replicas import REBALANCE_FAILURE
from decube.kit.backoff import BackoffPolicy
from decube.kit.errors import DecubeError, NotFound, Unavailable
from decube.kube.conditions import find_condition
from decube.kube.kinds import PODS
from decube.kube.metadata import key_of, labels_of, name_of, namespace_of, uid_of
from decube.kube.placement.pods import SURGE
from decube.kube.pods import is_ready

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Container, Sequence

    from decube.applications.placement.replicas import Replicas
    from decube.client.kubernetes.client import KubernetesClient
    from decube.kit.clock import Clock
    from decube.kube.api import Node, Pod
    from decube.kube.placement.simulation import Simulation

SETTLE_S: Final = 30.0
"""How long an imbalance must last, so that a node that comes and goes gets no replica."""
_READY_S_MIN: Final = 5.0
_MOVE_S_MAX: Final = 600.0
_BACKOFF: Final = BackoffPolicy(initial_s=120.0, max_s=6 * 3600.0)


class Rebalancer:
    """Takes the next step for the services of a namespace. Times are by the leader's own clock."""

    def __init__(
        self,
        api: KubernetesClient,
        simulate: Callable[[], Awaitable[Simulation | None]],
        clock: Clock,
    ) -> None:
        self._api, self._simulate, self._clock = api, simulate, clock
        self._attempts = Attempts(_BACKOFF, clock)
        self._since_s: dict[str, dict[str, float]] = {}
        """By the uid of a ReplicaSet: since when it has been in each of its present states."""

    def keep_only(self, uids: Container[str]) -> None:
        """Forget the other ReplicaSets."""
        self._attempts.keep_only(uids)
        self._since_s = {uid: times for uid, times in self._since_s.items() if uid in uids}

    async def step(self, services: Sequence[Replicas], nodes: Sequence[Node]) -> bool:
        """Return whether a move is under way. Raises `DecubeError`."""
        changing = {_application_of(service) for service in services if not service.is_rolled_out}
        moving = [service for service in services if service.surges]
        for service in moving:
            await self._continue_move(service, is_changing=_application_of(service) in changing)
        if moving:
            return True
        for service in services:
            may_move = _application_of(service) not in changing and is_steady(service)
            if not may_move:
                self._observe(service)
            elif why_replicas_stay(service):
                self._observe(service)
                await self._report(service, "")  # No further attempt would end it.
            elif await self._start_move(service, nodes):
                return True
        return False

    async def _start_move(self, service: Replicas, nodes: Sequence[Node]) -> bool:
        targets = find_targets(service, nodes)
        uid, ages_s = uid_of(service.replica_set), self._observe(service, *targets)
        if not targets:
            self._attempts.reset(uid)
            await self._report(service, "")
        settled = [name for name in targets if ages_s[name] >= SETTLE_S]
        if not settled or not self._attempts.is_due(uid):
            return False
        with_image = nodes_with_same_image(service, nodes)
        if not (settled := [name for name in settled if name in with_image]):
            message = "no other machine has the same version of the image yet"
            await self._report(service, message)
            return False
        simulation = await self._simulate()
        with_room = simulation.fit_another(key_of(service.pods[0])).nodes if simulation else ()
        if not (settled := [name for name in settled if name in with_room]):
            self._observe(service)  # The next check comes when the targets have settled again.
            message = "no other machine has room for one" if simulation else ""
            await self._report(service, message)
            return False
        self._attempts.count(uid)  # Now, because its node can reject the pod and so end the move.
        pod = new_surge_pod(service, settled)
        try:
            await self._api.create(PODS, namespace_of(pod), pod)
        except Unavailable:
            raise
        except DecubeError as error:
            message = f"a further pod is rejected: {error.message}"
            await self._report(service, message)
            return False
        return True

    async def _continue_move(self, service: Replicas, *, is_changing: bool) -> None:
        surge = service.surges[0]
        if len(service.pods) < service.replica_set["spec"]["replicas"]:
            patch = {"metadata": {"uid": uid_of(surge), "annotations": {SURGE: None}}}
            await self._api.patch(PODS, *key_of(surge), patch)
            return
        if is_changing or not is_steady(service) or why_replicas_stay(service):
            await self._give_up(service, "")
            return
        exists, ready = f"{uid_of(surge)} exists", f"{uid_of(surge)} is ready"
        ages_s = self._observe(service, exists, *([ready] if is_ready(surge) else []))
        required_s = max(_READY_S_MIN, service.deployment["spec"].get("minReadySeconds", 0))
        is_overdue = ages_s[exists] >= _MOVE_S_MAX + required_s
        if failure := _failure_of(service, surge):
            await self._give_up(service, failure)
        elif ages_s.get(ready, 0.0) >= required_s:
            if (denial := await self._evict_replaced_pod(service)) and is_overdue:
                await self._give_up(service, denial)
        elif is_overdue:
            await self._give_up(service, "a new pod did not get ready")

    async def _evict_replaced_pod(self, service: Replicas) -> str:
        """Return why the eviction is denied, such as by a disruption budget, or ""."""
        pod = find_replaced_pod(service, service.surges[0]["spec"]["nodeName"])
        if pod is None:
            return ""
        # The version ensures that the pod has not reported unsaved files in the meantime.
        version = {"uid": uid_of(pod), "resourceVersion": pod["metadata"]["resourceVersion"]}
        eviction = {
            "apiVersion": "policy/v1",
            "kind": "Eviction",
            "metadata": {"name": name_of(pod), "namespace": namespace_of(pod)},
            "deleteOptions": {"preconditions": version},
        }
        try:
            await self._api.call("POST", PODS.path(*key_of(pod), "eviction"), eviction)
        except DecubeError as error:
            return f"the old pod cannot be evicted: {error.message}"
        self._attempts.reset(uid_of(service.replica_set))
        await self._report(service, "")
        return ""

    async def _give_up(self, service: Replicas, failure: str) -> None:
        surge = service.surges[0]
        with suppress(NotFound):
            options = {"preconditions": {"uid": uid_of(surge)}}
            await self._api.delete(PODS, *key_of(surge), options)
        if failure:
            self._attempts.count(uid_of(service.replica_set))
            await self._report(service, failure)

    async def _report(self, service: Replicas, failure: str) -> None:
        await report_failure(self._api, service, REBALANCE_FAILURE, failure, self._clock.now())

    def _observe(self, service: Replicas, *states: str) -> dict[str, float]:
        """Note that a service is in these states and no others, and return for how long."""
        uid, now_s = uid_of(service.replica_set), self._clock.monotonic_s()
        earlier = self._since_s.get(uid, {})
        self._since_s[uid] = {state: earlier.get(state, now_s) for state in states}
        return {state: now_s - since_s for state, since_s in self._since_s[uid].items()}


def _failure_of(service: Replicas, surge: Pod) -> str:
    status, node = surge.get("status", {}), surge["spec"].get("nodeName")
    if find_condition(status.get("conditions"), "PodScheduled").get("status") == "False":
        return "no other machine has room for one"
    if node and find_replaced_pod(service, node) is None:
        return "the scheduler prefers a machine that has enough of them"
    if any(container["restartCount"] for container in status.get("containerStatuses") or ()):
        return f"a new pod exits on {node}"
    return ""


def _application_of(service: Replicas) -> str:
    return labels_of(service.deployment).get(APPLICATION_LABEL, "")
