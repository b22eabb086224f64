"""The claims of placed pods: how many volumes a node has, and which ones allow no second pod."""

from __future__ import annotations

from collections import Counter, defaultdict
from typing import TYPE_CHECKING, Final, NamedTuple

import numpy as np

if TYPE_CHECKING:
    from collections.abc import Container, Mapping

    from decube.parts.orchestrator.scheduler.cache.node_table import Flags, NodeTable
    from decube.parts.orchestrator.scheduler.pod_info import Demand
    from decube.parts.orchestrator.scheduler.stored_volumes import (
        CsiNode,
        PersistentVolume,
        PersistentVolumeClaim,
        StorageClass,
    )

_ONE_POD: Final = "ReadWriteOncePod"


class Known(NamedTuple):
    """The objects of volumes, by their names."""

    claims: Mapping[tuple[str, str], PersistentVolumeClaim]
    volumes: Mapping[str, PersistentVolume]
    classes: Mapping[str, StorageClass]
    csi_nodes: Mapping[str, CsiNode]


class VolumeUses:
    """Counts the claims of pods on each row of the table of nodes."""

    def __init__(self, nodes: NodeTable, known: Known) -> None:
        self._nodes = nodes
        self._known = known
        self._rows: dict[tuple[str, str], Counter[int]] = {}

    def count(self, demand: Demand, row: int, number: int) -> None:
        """Count the claims of a pod on a node, or with a negative number no more."""
        for name in demand.claims:
            rows = self._rows.setdefault((demand.namespace, name), Counter())
            rows[row] += number
            if not rows[row]:
                del rows[row]
            if not rows:
                del self._rows[demand.namespace, name]

    def is_taken(self, demand: Demand) -> bool:
        """Return whether another pod has a claim that only one pod may have."""
        for name in demand.claims:
            place = demand.namespace, name
            if place in self._rows and _ONE_POD in self._known.claims[place].spec.access_modes:
                return True
        return False

    def full(self, demand: Demand) -> Flags:
        """Return the nodes whose drivers take no more volumes."""
        refused = np.zeros(self._nodes.size, np.bool_)
        wanted: defaultdict[str, set[str]] = defaultdict(set)
        for name in demand.claims:
            driver, volume = self._volume_of(demand.namespace, name)
            wanted[driver].add(volume)
        limits = self._limits(wanted.keys())
        if not limits:
            return refused
        present: defaultdict[tuple[str, int], set[str]] = defaultdict(set)
        for place, rows in self._rows.items():
            driver, volume = self._volume_of(*place)
            if driver in wanted:
                for row in rows:
                    present[driver, row].add(volume)
        for (driver, row), most in limits.items():
            has = present[driver, row]
            refused[row] |= not wanted[driver] <= has and len(wanted[driver] | has) > most
        return refused

    def _limits(self, drivers: Container[str]) -> dict[tuple[str, int], int]:
        """Return how many volumes of some drivers each node can have, if that is limited."""
        return {
            (one.name, self._nodes.rows[node]): one.allocatable.count
            for node, found in self._known.csi_nodes.items()
            for one in found.spec.drivers or ()
            if one.name in drivers
            and one.allocatable.count is not None
            and node in self._nodes.rows
        }

    def _volume_of(self, namespace: str, name: str) -> tuple[str, str]:
        """Return the driver of a claim, and its volume or what stands for it; "" without one."""
        claim = self._known.claims.get((namespace, name))
        if claim is None:
            return "", ""
        if not claim.spec.volume_name:
            kind = self._known.classes.get(claim.spec.storage_class_name)
            return (kind.provisioner if kind else ""), f"{namespace}/{name}"
        volume = self._known.volumes.get(claim.spec.volume_name)
        source = None if volume is None else volume.spec.csi
        return ("", "") if source is None else (source.driver, source.volume_handle)
