"""The questions that other parts ask the scheduler. `scheduler/simulation.py` implements them."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple, Protocol

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping

    from decube.kube.metadata import ObjectKey


class Fit(NamedTuple):
    """The nodes that would accept a pod, or else the resources that its possible nodes lack.

    Both are empty if selectors, taints, ports or other pods keep it from all nodes.
    """

    nodes: tuple[str, ...] = ()
    lacking: tuple[str, ...] = ()


class Simulation(Protocol):
    """The scheduler's filters on the cluster at one moment. They disregard volumes."""

    def fit_another(self, pod: ObjectKey) -> Fit:
        """Return where one more pod like this one could run."""

    def fit_replacements(
        self,
        node: str,
        pods: Mapping[ObjectKey, Collection[str]],
        *,
        after_others: bool,
        copy_nodes: Mapping[ObjectKey, str] | None = None,
    ) -> dict[ObjectKey, Fit]:
        """Return where pods of a node could run without it, one after the other.

        `pods` has the only nodes that each may get; none for any. With `after_others`, the node's
        other replicas have been replaced first, and those whose claims are in `copy_nodes` have
        gone there. A pod that is newer than the simulation gets no result. Nor does one that was
        terminating, since its replacement has its room already.
        """
