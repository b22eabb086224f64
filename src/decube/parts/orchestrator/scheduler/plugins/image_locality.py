"""Which nodes have the images of a pod already. Large images that many nodes have count most."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final
from weakref import WeakKeyDictionary

import numpy as np

if TYPE_CHECKING:
    from decube.parts.orchestrator.scheduler.cache.node_table import NodeTable, Numbers
    from decube.parts.orchestrator.scheduler.pod_info import Demand

_MIB: Final = 1024 * 1024
_SMALLEST: Final = 23 * _MIB
_LARGEST: Final = 1000 * _MIB


class Images:
    """The images on all nodes."""

    def __init__(self, nodes: NodeTable) -> None:
        self._nodes = nodes
        self._version = -1
        self._sizes: dict[str, Numbers] = {}
        self._scores: WeakKeyDictionary[Demand, Numbers] = WeakKeyDictionary()

    def scores(self, demand: Demand) -> Numbers | None:
        """Return the score of each node; None if no node has an image of the pod."""
        if self._version != self._nodes.version:
            self._version = self._nodes.version
            self._read()
            self._scores.clear()
        if not self._sizes:
            return None
        found = self._scores.get(demand)
        if found is None:
            found = self._scores[demand] = self._score(demand)
        return found

    def _read(self) -> None:
        """Read how much each image saves on each node."""
        self._sizes = {}
        for row in np.flatnonzero(self._nodes.exists):
            for image in self._nodes.nodes[row].status.images:
                for name in image.names:
                    sizes = self._sizes.setdefault(name, np.zeros(self._nodes.size, np.int64))
                    sizes[row] = image.size_bytes
        for sizes in self._sizes.values():
            share = np.count_nonzero(sizes) / self._nodes.count
            sizes[:] = (sizes * share).astype(np.int64)

    def _score(self, demand: Demand) -> Numbers:
        containers = (*demand.spec.init_containers, *demand.spec.containers)
        total = np.zeros(self._nodes.size, np.int64)
        for container in containers:
            sizes = self._sizes.get(full_name(container.image))
            if sizes is not None:
                total += sizes
        largest = _LARGEST * len(containers)
        return 100 * (np.clip(total, _SMALLEST, largest) - _SMALLEST) // (largest - _SMALLEST)


def full_name(image: str) -> str:
    """Return the name of an image with its tag."""
    return image if image.rfind(":") > image.rfind("/") else f"{image}:latest"
