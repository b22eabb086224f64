"""The metrics of a manager, in Prometheus' text format.

The format is written by hand, because `prometheus_client` would cost the manager 2.5 MB of memory.
docs/reference/metrics.md describes each metric.
"""

from __future__ import annotations

from datetime import datetime
from typing import TYPE_CHECKING, NamedTuple

from decube.kit.http.server import Request, Response
from decube.kit.prometheus_text import MEDIA_TYPE, escape_label_value

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping

    from decube.etcd_clusters.api.routes import Route
    from decube.etcd_clusters.peers.gossip import GossipStatistics
    from decube.etcd_clusters.service import ClusterService
    from decube.etcd_clusters.types import ClusterStatus, MachineStatus


class Metric(NamedTuple):
    """A Prometheus metric with at most one label, and its samples by label value."""

    name: str
    help: str
    values: Mapping[str, float]
    label: str = ""


class ManagerCounters(NamedTuple):
    """The manager's own counters and gauges, as opposed to the cluster's status."""

    quota_bytes: int
    etcd_restarts: int
    backup_failing: bool
    gossip: GossipStatistics
    # Expiry of the certificates of etcd, by role.
    certificates: Mapping[str, datetime]


def metrics_route(service: ClusterService, count: Callable[[], ManagerCounters]) -> Route:
    """Return the handler of `/metrics`, which queries all members on each scrape."""

    async def metrics(_: Request) -> Response:
        return Response(body=render_metrics(await service.status(), count()), media_type=MEDIA_TYPE)

    return metrics


def list_metrics(status: ClusterStatus, counters: ManagerCounters) -> list[Metric]:
    """Return all metrics of a manager."""
    return [*_cluster_metrics(status), *_machine_metrics(status), *_manager_metrics(counters)]


def render_metrics(status: ClusterStatus, counters: ManagerCounters) -> bytes:
    """Render the metrics in Prometheus' text format."""
    lines: list[str] = []
    for metric in list_metrics(status, counters):
        kind = "counter" if metric.name.endswith("_total") else "gauge"
        lines += [f"# HELP {metric.name} {metric.help}", f"# TYPE {metric.name} {kind}"]
        for label_value, value in metric.values.items():
            label = (
                f'{{{metric.label}="{escape_label_value(label_value)}"}}' if metric.label else ""
            )
            lines.append(f"{metric.name}{label} {float(value)}")
    return ("\n".join(lines) + "\n").encode()


def _cluster_metrics(status: ClusterStatus) -> Iterator[Metric]:
    members = [machine for machine in status.machines if machine.member_id]
    yield _unlabeled("healthy", "1 if the cluster accepts writes.", status.healthy)
    yield _unlabeled("size", "Number of members that the cluster should have.", status.size)
    yield _unlabeled("members", "Number of members.", len(members))
    responding = sum(machine.healthy for machine in members)
    yield _unlabeled("members_healthy", "Number of members that respond.", responding)
    yield _unlabeled(
        "tolerated_failures", "Number of members that can still fail.", status.tolerates
    )
    yield _unlabeled("paused", "1 while automatic changes are paused.", bool(status.paused))
    yield _unlabeled(
        "last_backup_timestamp_seconds",
        "Newest backup; 0: none.",
        _to_unix_seconds(status.last_backup),
    )
    yield _unlabeled(
        "last_verified_backup_timestamp_seconds",
        "Newest backup that was restored as a trial; 0: none.",
        _to_unix_seconds(status.last_verified),
    )
    yield _unlabeled(
        "last_removal_timestamp_seconds",
        "Last automatic removal of a member; 0: none.",
        _to_unix_seconds(status.last_removal),
    )


def _machine_metrics(status: ClusterStatus) -> Iterator[Metric]:
    own = next((machine for machine in status.machines if machine.name == status.machine), None)
    if own is None:
        return
    yield _unlabeled("member_healthy", "1 if this machine's etcd responds.", own.healthy)
    yield _unlabeled("member_is_leader", "1 if this machine's member leads.", own.role == "leader")
    if own.member_id:
        yield from _member_metrics(own)


def _member_metrics(own: MachineStatus) -> Iterator[Metric]:
    yield _unlabeled("member_lag_entries", "Raft entries that it has not applied yet.", own.lag)
    yield _unlabeled("member_db_size_bytes", "Size of its database file.", own.db_size_bytes)
    yield _unlabeled(
        "member_db_size_in_use_bytes", "Used part of its database file.", own.db_size_in_use_bytes
    )


def _manager_metrics(counters: ManagerCounters) -> Iterator[Metric]:
    yield _unlabeled("member_quota_bytes", "Limit of its database file.", counters.quota_bytes)
    yield _unlabeled(
        "etcd_restarts_total", "Unexpected ends of this machine's etcd.", counters.etcd_restarts
    )
    yield _unlabeled("backup_failing", "1 if the last backup here failed.", counters.backup_failing)
    gossip = counters.gossip
    yield _unlabeled("gossip_frames_sent_total", "Sent frames of gossip.", gossip.frames_sent)
    yield _unlabeled("gossip_frames_received_total", "Received frames.", gossip.frames_received)
    rejected = {reason: float(count) for reason, count in gossip.frames_rejected.items()}
    name = "decube_cluster_gossip_frames_refused_total"
    yield Metric(name, "Rejected frames.", rejected, "reason")
    expiry = {role: not_after.timestamp() for role, not_after in counters.certificates.items()}
    name = "decube_cluster_certificate_not_after_timestamp_seconds"
    yield Metric(name, "Expiry of a certificate of etcd.", expiry, "role")


def _unlabeled(name: str, description: str, value: float) -> Metric:
    return Metric(f"decube_cluster_{name}", description, {"": value})


def _to_unix_seconds(timestamp: str) -> float:
    return datetime.fromisoformat(timestamp).timestamp() if timestamp else 0.0
