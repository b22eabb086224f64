"""Weighs the reports of nodes about silent peers. No I/O."""

from __future__ import annotations

from collections import defaultdict
from typing import TYPE_CHECKING, Final

from decube.kube.kinds import NODES
from decube.kube.lost_nodes.verdict import SILENT_PEERS_ANNOTATION, WITNESSES_MIN, silent_peers_of
from decube.kube.nodes import ready_condition_status

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping

    from decube.controllers.runtime.snapshot import CachedObject, CacheSnapshot
    from decube.kube.api import Lease

_ANNOTATION: Final = SILENT_PEERS_ANNOTATION.encode()


def report_of(lease: CachedObject[Lease]) -> frozenset[str]:
    """Return the nodes that a Lease reports as silent. Most have none, and are not decoded."""
    return silent_peers_of(lease.decode()) if lease.raw_json_contains(_ANNOTATION) else frozenset()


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
        if len(names) >= WITNESSES_MIN
        or (names == [leader_host] and not _has_other_witness(snapshot, (name, leader_host)))
    }


def _can_testify(snapshot: CacheSnapshot, name: str) -> bool:
    # A node that has stopped reporting cannot withdraw its report, so that does not count.
    node = None if snapshot.is_object_unreadable(NODES, "", name) else snapshot.get(NODES, "", name)
    return node is not None and ready_condition_status(node) in ("True", "False")


def _has_other_witness(snapshot: CacheSnapshot, excluded: Collection[str]) -> bool:
    return any(
        node.name not in excluded and _can_testify(snapshot, node.name)
        for node in snapshot.list_undecoded_objects(NODES)
    )
