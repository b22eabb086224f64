"""Weighs the reports of nodes about silent peers. No I/O."""

from __future__ import annotations

from collections import defaultdict
from typing import TYPE_CHECKING, Final

from decube.kube.kinds import NODES
from decube.kube.nodes import ready_condition_status

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping

    from decube.controllers.runtime.snapshot import CacheSnapshot

_WITNESSES_MIN: Final = 2
_SMALL_CLUSTER_NODES_MAX: Final = 4
_SUSPECTS_MAX: Final = 10


def find_suspects(
    reports: Mapping[str, Collection[str]], snapshot: CacheSnapshot, leader_host: str
) -> dict[str, list[str]]:
    """Return the nodes that enough others report as silent, each with these witnesses.

    One witness may be compromised, or have a fault of its own. So it only suffices if there can be
    no second, and if it runs on the leader's machine, which could write the verdict anyway.
    """
    witnesses: defaultdict[str, list[str]] = defaultdict(list)
    for witness in sorted(reports):
        if _can_testify(snapshot, witness):
            for name in reports[witness]:
                if name != witness and snapshot.object_resource_version(NODES, "", name):
                    witnesses[name].append(witness)
    return {
        name: names
        for name, names in witnesses.items()
        if len(names) >= _WITNESSES_MIN
        or (names == [leader_host] and not _has_other_witness(snapshot, (name, leader_host)))
    }


def suspects_max(node_count: int) -> int:
    """Return how many nodes can be lost together. With more, the network is the likelier cause."""
    if node_count <= _SMALL_CLUSTER_NODES_MAX:
        return 1
    return min(max(2, node_count // 10), _SUSPECTS_MAX)


def _can_testify(snapshot: CacheSnapshot, name: str) -> bool:
    # A node that has stopped reporting cannot withdraw its report, so that does not count.
    node = None if snapshot.is_object_unreadable(NODES, "", name) else snapshot.get(NODES, "", name)
    return node is not None and ready_condition_status(node) in ("True", "False")


def _has_other_witness(snapshot: CacheSnapshot, excluded: Collection[str]) -> bool:
    return any(
        node.name not in excluded and _can_testify(snapshot, node.name)
        for node in snapshot.list_undecoded_objects(NODES)
    )
