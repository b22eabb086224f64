"""The page of metrics of a manager, for tests of documents and alerts."""

from __future__ import annotations

from datetime import UTC, datetime

from decube.etcd_clusters.api.metrics import ManagerCounters, render_metrics
from decube.etcd_clusters.peers.gossip import GossipStatistics
from decube.etcd_clusters.types import ClusterStatus, MachineStatus


def cluster_page() -> str:
    """Return a page that has all metrics with all labels."""
    at = "2026-01-01T00:00:00Z"
    member = MachineStatus(name="m1", role="leader", healthy=True, member_id="1", lag=2)
    status = ClusterStatus(
        machine="m1",
        cluster_id="1",
        size=1,
        healthy=True,
        leader="m1",
        tolerates=0,
        machines=(member,),
        last_backup=at,
        last_verified=at,
        last_removal=at,
    )
    gossip = GossipStatistics(frames_sent=1, frames_received=2, frames_rejected={'a "key"': 3})
    counters = ManagerCounters(
        quota_bytes=2 << 30,
        etcd_restarts=4,
        backup_failing=False,
        gossip=gossip,
        certificates={"peer": datetime(2027, 1, 1, tzinfo=UTC)},
    )
    return render_metrics(status, counters).decode()
