"""Matches nodes against `nodeSelector` and node affinity, like upstream's package `nodeaffinity`.

The classes parse a selector once, so that it can be matched against many nodes.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final

from decube.model.selector import Operator, Requirement, Selector

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

    from decube.kube.api import NodeSelector, NodeSelectorRequirement, NodeSelectorTerm, PodSpec

_OPERATORS: Final = {
    "In": Operator.IN,
    "NotIn": Operator.NOT_IN,
    "Exists": Operator.EXISTS,
    "DoesNotExist": Operator.ABSENT,
    "Gt": Operator.GREATER,
    "Lt": Operator.LESS,
}


class NodeSelectorTermMatcher:
    """A parsed `NodeSelectorTerm`. An empty term matches no node."""

    def __init__(self, term: NodeSelectorTerm) -> None:
        self._labels = _parse_node_selector_requirements(term.get("matchExpressions") or ())
        self._fields = _parse_node_selector_requirements(term.get("matchFields") or ())
        self._is_empty = self._labels.is_everything and self._fields.is_everything
        self.node_name = dict(self._fields.required_labels).get("metadata.name", "")
        """The only node that can match, or ""."""
        self.required_labels = self._labels.required_labels

    def matches(self, node_name: str, labels: Mapping[str, str]) -> bool:
        """Return whether a node satisfies all `matchExpressions` and `matchFields`."""
        return (
            not self._is_empty
            and self._labels.matches(labels)
            and self._fields.matches({"metadata.name": node_name})
        )


class NodeSelectorMatcher:
    """A parsed `NodeSelector`."""

    def __init__(self, selector: NodeSelector) -> None:
        self._terms = [
            NodeSelectorTermMatcher(term) for term in selector.get("nodeSelectorTerms") or ()
        ]
        names = [term.node_name for term in self._terms]
        self.node_names = names if all(names) else None
        """The only nodes that can match, as for a daemon pod; None if a term names no node."""
        self.required_labels = self._terms[0].required_labels if len(self._terms) == 1 else ()
        """Labels that every matching node has, such as the hostname for a local volume."""

    def matches(self, node_name: str, labels: Mapping[str, str]) -> bool:
        """Return whether a node satisfies at least one of the `nodeSelectorTerms`."""
        return any(term.matches(node_name, labels) for term in self._terms)


class RequiredNodeAffinityMatcher:
    """A pod's `nodeSelector` and required node affinity, like `GetRequiredNodeAffinity`."""

    def __init__(self, spec: PodSpec) -> None:
        affinity = spec.get("affinity", {}).get("nodeAffinity", {})
        required = affinity.get("requiredDuringSchedulingIgnoredDuringExecution")
        self._labels = Selector.equal_to(spec.get("nodeSelector", {}))
        self._required = None if required is None else NodeSelectorMatcher(required)
        self.node_names = None if self._required is None else self._required.node_names

    @property
    def matches_all_nodes(self) -> bool:
        """Whether the pod has neither a `nodeSelector` nor a required node affinity."""
        return self._labels.is_everything and self._required is None

    def matches(self, node_name: str, labels: Mapping[str, str]) -> bool:
        """Return whether a node satisfies both the `nodeSelector` and the required affinity."""
        return self._labels.matches(labels) and (
            self._required is None or self._required.matches(node_name, labels)
        )


def _parse_node_selector_requirements(requirements: Iterable[NodeSelectorRequirement]) -> Selector:
    return Selector(tuple(map(_parse_node_selector_requirement, requirements)))


def _parse_node_selector_requirement(requirement: NodeSelectorRequirement) -> Requirement:
    operator, values = requirement["operator"], tuple(requirement.get("values") or ())
    if operator in ("Gt", "Lt") and not re.fullmatch("[+-]?[0-9]{1,19}", values[0]):
        operator, values = "In", ()  # The API accepts such a bound. Its term matches no node.
    return Requirement(requirement.get("key", ""), _OPERATORS[operator], values)
