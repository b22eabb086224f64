"""Which pods of a DaemonSet start and end, node by node.

An update replaces at most `maxUnavailable` pods at a time. With `maxSurge`, the new pod of a node
starts first, and the old one ends when the new one is available.
"""

from __future__ import annotations

from datetime import datetime, timedelta
from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.controllers.daemon_set.placement import Fit, node_of
from decube.parts.orchestrator.controllers.portions import portion
from decube.parts.orchestrator.controllers.workloads.history import HASH
from decube.parts.orchestrator.controllers.workloads.pods import available_in_s
from decube.parts.orchestrator.model.metadata import is_terminating
from decube.parts.orchestrator.model.pods import is_ready, is_terminal

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.metadata import Object

_RETRY: Final = timedelta(seconds=10)
"""The time between the starts of pods that fail at once."""


class Daemons:
    """The pods of a DaemonSet by node, and the changes that are planned."""

    def __init__(
        self, item: Object, pods: list[Object], fits: dict[str, Fit], mark: str, now: datetime
    ) -> None:
        self.spec, self.fits, self.mark, self.now = item["spec"], fits, mark, now
        self.starting: list[str] = []
        self.ending: list[Object] = []
        self.requeue_after_s: float | None = None
        self.by_node: dict[str, list[Object]] = {}
        for pod in sorted(pods, key=_age):
            if not (is_terminating(pod) and is_terminal(pod)):
                self.by_node.setdefault(node_of(pod), []).append(pod)
        self.wanted = sum(fit.starts for fit in fits.values())
        rolling = self.spec["updateStrategy"].get("rollingUpdate") or {}
        self.surge = portion(rolling.get("maxSurge"), self.wanted, round_up=True)
        self.unavailable = portion(rolling.get("maxUnavailable"), self.wanted, round_up=True)
        if not self.surge:
            self.unavailable = max(1, self.unavailable)

    def is_new(self, pod: Object) -> bool:
        """Return whether a pod has the current template."""
        return bool(pod["metadata"].get("labels", {}).get(HASH) == self.mark)

    def is_available(self, pod: Object) -> bool:
        """Return whether a pod is ready for long enough."""
        return available_in_s(pod, self.spec.get("minReadySeconds", 0), self.now) == 0

    def manage(self) -> None:
        """Plan one pod for each node that needs one."""
        for node, fit in self.fits.items():
            pods = self.by_node.get(node, [])
            if fit.starts and not pods:
                self.starting.append(node)
            elif fit.stays:
                self._manage_node(node, pods, fit)
            else:
                self.ending += [pod for pod in pods if not is_terminating(pod)]
        for node, pods in self.by_node.items():
            if node not in self.fits:
                self.ending += [
                    pod
                    for pod in pods
                    if not pod["spec"].get("nodeName") and not is_terminating(pod)
                ]

    def _manage_node(self, node: str, pods: list[Object], fit: Fit) -> None:
        present = [pod for pod in pods if not is_terminating(pod)]
        for pod in present:
            if is_terminal(pod):
                self._end_finished(pod)
        active = [pod for pod in present if not is_terminal(pod)]
        if not self.surge:
            self.ending += active[1:]
            return
        if not present and fit.starts:
            self.starting.append(node)
        new = [pod for pod in active if self.is_new(pod)]
        old = [pod for pod in active if not self.is_new(pod)]
        self.ending += [*new[1:], *old[1:]]
        if new and old and (not is_ready(old[0]) or self.is_available(new[0])):
            self.ending.append(old[0])

    def _end_finished(self, pod: Object) -> None:
        """Plan the end of a pod that does not run, so that another one starts."""
        due = datetime.fromisoformat(pod["metadata"]["creationTimestamp"]) + _RETRY
        wait_s = (due - self.now).total_seconds()
        if wait_s <= 0 or pod["status"]["phase"] == "Succeeded":
            self.ending.append(pod)
        else:
            self.requeue_after_s = min(wait_s, self.requeue_after_s or wait_s)

    def update(self) -> None:
        """Plan the next step of an update, when each node has its pods."""
        if self.surge:
            self._update_with_surge()
            return
        unavailable = 0
        broken: list[Object] = []
        candidates: list[Object] = []
        for node, fit in self.fits.items():
            present = [pod for pod in self.by_node.get(node, ()) if not is_terminating(pod)]
            if not present:
                unavailable += fit.starts
            elif self.is_new(present[0]):
                unavailable += not self.is_available(present[0])
            elif self.is_available(present[0]):
                candidates.append(present[0])
            else:
                broken.append(present[0])
                unavailable += 1
        self.ending += [*broken, *candidates[: max(0, self.unavailable - unavailable)]]

    def _update_with_surge(self) -> None:
        surging = 0
        broken: list[str] = []
        candidates: list[str] = []
        for node, fit in self.fits.items():
            present = [pod for pod in self.by_node.get(node, ()) if not is_terminating(pod)]
            new = any(map(self.is_new, present))
            old = [pod for pod in present if not self.is_new(pod)]
            if new and old:
                surging += 1
            elif old and fit.starts:
                (candidates if self.is_available(old[0]) else broken).append(node)
        self.starting += [*broken, *candidates[: max(0, self.surge - surging)]]


def _age(pod: Object) -> tuple[bool, str, str]:
    """Sort pods that have a node first, then by age."""
    metadata = pod["metadata"]
    return not pod["spec"].get("nodeName"), metadata["creationTimestamp"], metadata["name"]
