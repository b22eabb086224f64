"""Reports that too many nodes are silent for any to count as lost. It works on every server."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.controllers.node_lifecycle.witnesses import find_suspects, report_of
from decube.controllers.runtime.snapshot import CacheSnapshot
from decube.kit.text import join_abbreviated
from decube.kube.kinds import LEASES, NODES
from decube.kube.lost_nodes.verdict import WITNESSES_MIN, suspects_max
from decube.kube.namespaces import NODE_LEASE_NAMESPACE
from decube.model.problems import Problem

if TYPE_CHECKING:
    from decube.kit.clock import Clock
    from decube.registry.cache.watch_caches import WatchCacheManager

_NAMES_MAX: Final = 5


async def find_silence_problems(caches: WatchCacheManager, clock: Clock) -> list[Problem]:
    """Return one problem while the witnesses report more nodes than can be lost together."""
    nodes = caches.for_kind(NODES).cache
    await nodes.wait_until_loaded()
    if len(nodes) <= WITNESSES_MIN:
        return []  # So that a small server does not start to watch Leases.
    await caches.for_kind(LEASES).cache.wait_until_loaded()
    snapshot = CacheSnapshot(lambda kind: caches.for_kind(kind).cache, clock.now())
    leases = snapshot.list_undecoded_objects(LEASES, NODE_LEASE_NAMESPACE)
    reports = {lease.name: report for lease in leases if (report := report_of(lease))}
    suspects = sorted(find_suspects(reports, snapshot, leader_host=""))
    limit = suspects_max(len(nodes))
    if len(suspects) <= limit:
        return []
    problem = Problem(
        kind="Cluster",
        resource="nodes",
        name="nodes",
        severity="error",
        reason="TooManySilentNodes",
        message=f"has {len(suspects)} nodes that do not respond to their peers "
        f"({join_abbreviated(suspects, _NAMES_MAX)}); with more than {limit}, none counts as lost, "
        "so their pods are not replaced quickly",
        next_step="check the network between the machines; see "
        "`decube manual node-reference#lost-nodes`",
    )
    return [problem]
