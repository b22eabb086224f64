"""Selects the pods over which a pod without `topologySpreadConstraints` is spread."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.model.selector import Selector

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.metadata import ObjectKey
    from decube.parts.orchestrator.scheduler.pod_info import PodInfo
    from decube.parts.orchestrator.scheduler.structs import Service, StatefulSet


class DefaultSelectorCache:
    """The selectors of Services and StatefulSets. `version` rises when one changes."""

    def __init__(self) -> None:
        self.version = 0
        self._services: dict[str, dict[str, dict[str, str]]] = {}
        """By namespace and name."""
        self._stateful_sets: dict[ObjectKey, Selector] = {}

    def set_service(self, key: ObjectKey, service: Service | None) -> None:
        """Add or replace a Service, or remove it for None."""
        namespace, name = key
        selectors = self._services.setdefault(namespace, {})
        old = selectors.pop(name, None)
        if service is not None and service.spec.selector:
            selectors[name] = service.spec.selector
        self.version += old != selectors.get(name)
        if not selectors:
            del self._services[namespace]

    def set_stateful_set(self, key: ObjectKey, stateful_set: StatefulSet | None) -> None:
        """Add or replace a StatefulSet, or remove it for None."""
        old = self._stateful_sets.pop(key, None)
        if stateful_set is not None:
            self._stateful_sets[key] = stateful_set.spec.selector.selector()
        self.version += old != self._stateful_sets.get(key)

    def selector_for_pod(self, pod: PodInfo) -> Selector:
        """Combine the selectors of a pod's Services and of its owner, like `DefaultSelector`.

        For a ReplicaSet or ReplicationController, the pod's labels stand in for them: its pods come
        from one template. Those of a StatefulSet differ in their ordinals, revisions and roles.
        """
        kind, name = pod.workload
        if kind and kind != "StatefulSet":
            return Selector.equal_to(pod.labels)
        labels: dict[str, str] = {}
        for selector in self._services.get(pod.namespace, {}).values():
            if selector.items() <= pod.labels.items():
                labels |= selector
        owner = self._stateful_sets.get((pod.namespace, name), Selector())
        return Selector((*Selector.equal_to(labels).requirements, *owner.requirements))
