"""Per-node pod counts for inter-pod affinity and topology spreading, updated incrementally.

Two things are counted: the pods that match a selector, and the pods that have an affinity term. A
selector is counted from its first use, so a cluster without such constraints pays nothing.
"""

from __future__ import annotations

from collections import defaultdict
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.scheduler.cache.node_arrays import NodeValues
    from decube.scheduler.cache.node_table import NodeTable
    from decube.scheduler.pod_info import ExistingPodAffinityTerm, PodInfo, PodSelector

_SELECTORS_MAX: Final = 1000
_Label = tuple[str, str]
_NAMESPACE: Final = ""
"""The key under which a pod's namespace is indexed like a label: tenants run equal applications."""


class MatchingPodCounter:
    """Counts the pods on each node by selector and by affinity term."""

    def __init__(self, nodes: NodeTable) -> None:
        self._nodes = nodes
        self._size = nodes.node_array_length
        self.namespace_labels: dict[str, Mapping[str, str]] = {}
        self._rows_by_pod: defaultdict[PodInfo, dict[int, int]] = defaultdict(dict)
        self._pods_by_label: defaultdict[_Label, set[PodInfo]] = defaultdict(set)
        self._by_selectors: dict[tuple[PodSelector, ...], NodeValues] = {}
        # Each under the rarest label that it requires, or under None.
        self._selectors_by_label: dict[_Label | None, list[tuple[PodSelector, ...]]] = {}
        self._terms_by_label: dict[_Label | None, dict[ExistingPodAffinityTerm, NodeValues]] = {}
        self._label_of_term: dict[ExistingPodAffinityTerm, _Label | None] = {}
        # A memo of the selectors that match a pod. Cleared when the selectors change.
        self._selector_counts_of: dict[PodInfo, list[NodeValues]] = {}

    def set_namespace_labels(self, name: str, labels: Mapping[str, str] | None) -> None:
        """Update the labels of a namespace. None means that it was deleted."""
        if labels is None:
            del self.namespace_labels[name]
        else:
            self.namespace_labels[name] = labels
        self._clear_selector_caches()

    def update_pod_counts(self, pod: PodInfo, row: int, delta: int) -> None:
        """Count a pod that was added to a node (`delta` 1) or removed from it (-1)."""
        self._grow_per_node_count_arrays()
        rows = self._rows_by_pod[pod]
        if not rows:
            for label in _pod_labels_and_namespace(pod):
                self._pods_by_label[label].add(pod)
        rows[row] = rows.get(row, 0) + delta
        if not rows[row]:
            del rows[row]
        for counts in self._per_node_counts_of_matching_selectors(pod):
            counts[row] += delta
        for term in pod.affinity_terms:
            if term not in self._label_of_term:
                rarest = self._label_of_term[term] = self._most_selective_required_label(
                    term.term.selector
                )
                self._terms_by_label.setdefault(rarest, {})[term] = self._nodes.new_node_values()
            self._terms_by_label[self._label_of_term[term]][term][row] += delta
        if not rows:
            self._drop_cached_selector_matches(pod)

    def matching_pods_per_node(self, *selectors: PodSelector) -> NodeValues:
        """Return the number of pods on each node that match all the selectors."""
        self._grow_per_node_count_arrays()
        counts = self._by_selectors.get(selectors)
        if counts is None:
            if len(self._by_selectors) >= _SELECTORS_MAX:
                self._clear_selector_caches()
            counts = self._nodes.new_node_values()
            label = self._most_selective_required_label(*selectors)
            for pod in self._rows_by_pod if label is None else self._pods_by_label.get(label, ()):
                if self.pod_matches_selectors(pod, *selectors):
                    for row, count in self._rows_by_pod[pod].items():
                        counts[row] += count
            self._by_selectors[selectors] = counts
            self._selectors_by_label.setdefault(label, []).append(selectors)
            self._selector_counts_of.clear()
        return counts

    def affinity_terms_selecting_pod(
        self, pod: PodInfo
    ) -> list[tuple[ExistingPodAffinityTerm, NodeValues]]:
        """Return existing pods' affinity terms that select a pod, with their counts per node."""
        if not self._label_of_term:
            return []
        self._grow_per_node_count_arrays()
        return [
            (existing, counts)
            for label in (None, *_pod_labels_and_namespace(pod))
            if label in self._terms_by_label
            for existing, counts in self._terms_by_label[label].items()
            if existing.term.selector.matches(pod, self.namespace_labels)
        ]

    def pod_matches_selectors(self, pod: PodInfo, *selectors: PodSelector) -> bool:
        """Return whether a pod matches all the selectors."""
        return all(selector.matches(pod, self.namespace_labels) for selector in selectors)

    def _most_selective_required_label(self, *selectors: PodSelector) -> _Label | None:
        labels = [label for selector in selectors for label in selector.labels.required_labels]
        labels += [
            (_NAMESPACE, min(selector.namespaces))
            for selector in selectors
            if len(selector.namespaces) == 1 and selector.namespace_labels is None
        ]
        return min(labels, key=lambda label: len(self._pods_by_label.get(label, ())), default=None)

    def _per_node_counts_of_matching_selectors(self, pod: PodInfo) -> list[NodeValues]:
        """Return the per-node pod counts of each cached label selector that matches a pod."""
        arrays = self._selector_counts_of.get(pod)
        if arrays is None:
            arrays = self._selector_counts_of[pod] = [
                self._by_selectors[selectors]
                for label in (None, *_pod_labels_and_namespace(pod))
                for selectors in self._selectors_by_label.get(label, ())
                if self.pod_matches_selectors(pod, *selectors)
            ]
        return arrays

    def _drop_cached_selector_matches(self, pod: PodInfo) -> None:
        """Forget which selectors match a pod, once no pod with the same `PodInfo` is on a node."""
        del self._rows_by_pod[pod]
        for label in _pod_labels_and_namespace(pod):
            self._pods_by_label[label].discard(pod)
            if not self._pods_by_label[label]:
                del self._pods_by_label[label]
        self._selector_counts_of.pop(pod, None)
        for term in self._label_of_term.keys() & pod.affinity_terms:
            rarest = self._label_of_term[term]
            terms = self._terms_by_label[rarest]
            if not terms[term] > 0:
                del terms[term], self._label_of_term[term]
                if not terms:
                    del self._terms_by_label[rarest]

    def _clear_selector_caches(self) -> None:
        """Drop the cached pod counts of all label selectors. They are rebuilt on next use."""
        self._by_selectors.clear()
        self._selectors_by_label.clear()
        self._selector_counts_of.clear()

    def _grow_per_node_count_arrays(self) -> None:
        """Grow the arrays of per-node pod counts to the size of the scheduler's node table."""
        if self._size == self._nodes.node_array_length:
            return
        self._size = self._nodes.node_array_length
        for terms in self._terms_by_label.values():
            for counts in terms.values():
                counts.resize(self._size)
        self._clear_selector_caches()


def _pod_labels_and_namespace(pod: PodInfo) -> tuple[_Label, ...]:
    return (*pod.labels.items(), (_NAMESPACE, pod.namespace))
