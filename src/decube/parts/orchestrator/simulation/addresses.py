"""The addresses of the pods on simulated nodes. No two pods have the same one at a time."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.parts.orchestrator.simulation.nodes import PODS_MAX, pod_range

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.metadata import ObjectKey


class Addresses:
    """Addresses by the key of a pod."""

    def __init__(self) -> None:
        self._used: dict[int, dict[ObjectKey, int]] = {}
        self._latest: dict[int, int] = {}

    def of(self, node: int, pod: ObjectKey) -> str:
        """Return the address of a pod on a node, a new one if it has none.

        An address is used again as late as possible. More pods than addresses share the last one.
        """
        used = self._used.setdefault(node, {})
        if pod not in used:
            taken, latest = set(used.values()), self._latest.get(node, 0)
            order = [*range(latest + 1, PODS_MAX + 1), *range(1, latest + 1)]
            used[pod] = next((number for number in order if number not in taken), PODS_MAX)
            self._latest[node] = used[pod]
        return f"{pod_range(node)}.{used[pod]}"

    def note(self, node: int, pod: ObjectKey, address: str) -> None:
        """Note the address that a pod has from before."""
        start, _, last = address.rpartition(".")
        if start == pod_range(node):
            self._used.setdefault(node, {}).setdefault(pod, int(last))

    def release(self, node: int, pod: ObjectKey) -> None:
        """Forget a pod."""
        self._used.get(node, {}).pop(pod, None)
