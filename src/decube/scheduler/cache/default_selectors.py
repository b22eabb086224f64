"""Selects the pods over which a pod without `topologySpreadConstraints` is spread."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.model.selector import Selector

if TYPE_CHECKING:
    from decube.kube.metadata import ObjectKey
    from decube.scheduler.pod_info import PodInfo
    from decube.scheduler.structs import Service, StatefulSet

_Label = tuple[str, str, str]
"""A namespace, and the key and value of a label."""


class DefaultSelectorCache:
    """The selectors of Services and StatefulSets. `version` rises when one changes."""

    def __init__(self) -> None:
        self.version = 0
        self._services: dict[_Label, dict[str, dict[str, str]]] = {}
        """By name, under one of the labels that they require, so that no pod has to try all."""
        self._label_of_service: dict[ObjectKey, _Label] = {}
        self._stateful_sets: dict[ObjectKey, Selector] = {}

    def set_service(self, key: ObjectKey, service: Service | None) -> None:
        """Add or replace a Service, or remove it for None."""
        (namespace, name), old = key, {}
        if label := self._label_of_service.pop(key, None):
            old = self._services[label].pop(name)
            if not self._services[label]:
                del self._services[label]
        if selector := {} if service is None else service.spec.selector:
            labels = [(namespace, *item) for item in selector.items()]
            rarest = min(labels, key=lambda label: len(self._services.get(label, ())))
            self._label_of_service[key] = rarest
            self._services.setdefault(rarest, {})[name] = selector
        self.version += old != selector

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
        for item in pod.labels.items():
            for selector in self._services.get((pod.namespace, *item), {}).values():
                if selector.items() <= pod.labels.items():
                    labels |= selector
        owner = self._stateful_sets.get((pod.namespace, name), Selector())
        return Selector((*Selector.equal_to(labels).requirements, *owner.requirements))
