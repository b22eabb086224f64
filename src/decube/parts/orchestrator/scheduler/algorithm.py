"""Decides about some waiting pods at once, in memory. Writes nothing.

A pod that gets a node is counted there at once, so the next one sees it. Pods of a group get nodes
only if enough of them fit. A pod for which others have to leave is counted on their node, so that
no other pod takes the room.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec

from decube.model.selector import Selector
from decube.parts.orchestrator.scheduler import messages
from decube.parts.orchestrator.scheduler.cache.cache import Placed
from decube.parts.orchestrator.scheduler.choosing import Chooser
from decube.parts.orchestrator.scheduler.plugins.volume_binding import Provision
from decube.parts.orchestrator.scheduler.pod_info import GROUP_LABEL, Peers
from decube.parts.orchestrator.scheduler.preemption import Victims, preempt
from decube.parts.orchestrator.scheduler.queue import Waiting

if TYPE_CHECKING:
    from decube.parts.orchestrator.scheduler.cache.cache import Cluster
    from decube.parts.orchestrator.scheduler.choosing import Choice


class Failure(msgspec.Struct):
    """A pod without a node. The victims should leave the nominated one for it."""

    pod: Waiting
    message: str
    nominated: str = ""
    victims: Victims = []


class Round(msgspec.Struct):
    """Pods with their new nodes, those that wait there for volumes, and those without a node."""

    bindings: list[tuple[Waiting, str]] = []
    waiting: list[tuple[Waiting, str, list[Provision]]] = []
    failures: list[Failure] = []

    def add(self, other: Round) -> None:
        """Add the pods of another round."""
        self.bindings += other.bindings
        self.waiting += other.waiting
        self.failures += other.failures


class Decisions:
    """Decides with the state of a cluster."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._chooser = Chooser(cluster)

    def one(self, pod: Waiting) -> Round:
        """Decide about one pod. What was reserved for it is free while it is compared."""
        cluster = self._cluster
        reserved = cluster.remove(pod.place)
        found = self._one(pod, reserved)
        placed = cluster.pods.get(pod.place)
        if reserved is not None and placed is not None and placed.node == reserved.node:
            cluster.freed -= 1
        return found

    def _one(self, pod: Waiting, reserved: Placed | None) -> Round:
        cluster = self._cluster
        choice = self._chooser.choose(pod.demand)
        if choice.node:
            cluster.place(pod.place, Placed(pod.demand, choice.node, pod.uid))
            if provisions := cluster.volumes.provisions(pod.demand, choice.node):
                return Round(waiting=[(pod, choice.node, provisions)])
            return Round(bindings=[(pod, choice.node)])
        if not cluster.nodes.count:
            return Round(failures=[Failure(pod, messages.NO_NODES)])
        return Round(failures=[self._preempt(pod, choice, reserved)])

    def _preempt(self, pod: Waiting, choice: Choice, reserved: Placed | None) -> Failure:
        """Return why a pod has no node, and which other pods have to leave one."""
        cluster, count = self._cluster, self._cluster.nodes.count
        reasons = messages.explain_verdict(count, choice.verdict)
        if reserved is not None and any(
            one.demand.is_terminating and one.priority < reserved.priority
            for one in cluster.on_node.get(reserved.node, {}).values()
        ):
            cluster.place(pod.place, reserved)
            return Failure(pod, f"{reasons} {messages.VICTIMS_LEAVING}", reserved.node)
        if pod.demand.spec.preemption_policy == "Never":
            return Failure(pod, f"{reasons} {messages.NEVER}")
        found = preempt(cluster, pod.demand, choice.verdict)
        if found.node:
            cluster.place(pod.place, Placed(pod.demand, found.node, pod.uid))
        text = f"{reasons} {messages.explain_preemption(count, found)}"
        return Failure(pod, text, found.node, found.victims)

    def group(self, pods: list[Waiting]) -> Round:
        """Decide about all waiting pods of a group, of which others may have nodes already.

        A group pushes no other pods out. If some of its pods wait for volumes, all do.
        """
        cluster, demand = self._cluster, pods[0].demand
        for pod in pods:
            cluster.remove(pod.place)
        label = Selector.equal_to({GROUP_LABEL: demand.group})
        placed = cluster.tallies.peers(Peers(label, frozenset((demand.namespace,)))).sum()
        missing = demand.group_size - int(placed)
        if len(pods) < missing:
            return Round(failures=[Failure(pod, messages.GROUP_INCOMPLETE) for pod in pods])
        found = Round()
        for pod in pods:
            choice = self._chooser.choose(pod.demand)
            if choice.node:
                cluster.place(pod.place, Placed(pod.demand, choice.node, pod.uid))
                found.bindings.append((pod, choice.node))
            else:
                text = messages.explain_verdict(cluster.nodes.count, choice.verdict)
                found.failures.append(Failure(pod, text))
        if len(found.bindings) < missing:
            before = cluster.freed
            for pod, _ in found.bindings:
                cluster.remove(pod.place)
            cluster.freed = before
            return Round(failures=[Failure(pod, found.failures[0].message) for pod in pods])
        provisions = [
            (pod, node, cluster.volumes.provisions(pod.demand, node))
            for pod, node in found.bindings
        ]
        if any(needed for _, _, needed in provisions):
            return Round(waiting=provisions, failures=found.failures)
        return found
