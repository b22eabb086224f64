"""The metrics of a manager, in Prometheus' text format.

It is written here, because the library for it would take 2.5 MB of the manager's memory.
docs/metrics.md describes each metric.
"""

from __future__ import annotations

from datetime import datetime
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.kit.http.server import Response

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping

    from decube.kit.http.server import Request
    from decube.parts.etcd_clusters.api.routes import Route
    from decube.parts.etcd_clusters.gossip import GossipStatistics
    from decube.parts.etcd_clusters.service import ClusterService
    from decube.parts.etcd_clusters.types import ClusterStatus, MachineStatus

MEDIA_TYPE: Final = "text/plain; version=0.0.4; charset=utf-8"


class Metric(NamedTuple):
    """A metric, with one label or none, and the value for each text of the label."""

    name: str
    help: str
    values: Mapping[str, float]
    label: str = ""


class Counters(NamedTuple):
    """What the manager itself has counted since its start."""

    etcd_restarts: int
    backup_failing: bool
    gossip: GossipStatistics
    # Expiry of the certificates of etcd, by role.
    certificates: Mapping[str, datetime]


def metrics_route(service: ClusterService, count: Callable[[], Counters]) -> Route:
    """Return the route of `/metrics`. It asks the whole cluster each time."""

    async def metrics(_: Request) -> Response:
        return Response(body=page(await service.status(), count()), media_type=MEDIA_TYPE)

    return metrics


def page(status: ClusterStatus, counters: Counters) -> bytes:
    """Return the page of `/metrics`."""
    lines: list[str] = []
    for metric in (*_of_cluster(status), *_of_machine(status), *_of_manager(counters)):
        kind = "counter" if metric.name.endswith("_total") else "gauge"
        lines += [f"# HELP {metric.name} {metric.help}", f"# TYPE {metric.name} {kind}"]
        for text, value in metric.values.items():
            label = f'{{{metric.label}="{_escaped(text)}"}}' if metric.label else ""
            lines.append(f"{metric.name}{label} {float(value)}")
    return ("\n".join(lines) + "\n").encode()


def _of_cluster(status: ClusterStatus) -> Iterator[Metric]:
    members = [one for one in status.machines if one.member_id]
    yield _one("healthy", "1 if the cluster accepts writes.", status.healthy)
    yield _one("size", "Number of members that the cluster should have.", status.size)
    yield _one("members", "Number of members.", len(members))
    answering = sum(one.healthy for one in members)
    yield _one("members_healthy", "Number of members that answer.", answering)
    yield _one("tolerated_failures", "Number of members that can still fail.", status.tolerates)
    yield _one("paused", "1 while automatic changes are paused.", bool(status.paused))
    yield _one(
        "last_backup_timestamp_seconds", "Newest backup; 0: none.", _seconds(status.last_backup)
    )
    yield _one(
        "last_verified_backup_timestamp_seconds",
        "Newest backup that was restored as a trial; 0: none.",
        _seconds(status.last_verified),
    )
    yield _one(
        "last_removal_timestamp_seconds",
        "Last automatic removal of a member; 0: none.",
        _seconds(status.last_removal),
    )


def _of_machine(status: ClusterStatus) -> Iterator[Metric]:
    own = next((one for one in status.machines if one.name == status.machine), None)
    if own is None:
        return
    yield _one("member_healthy", "1 if this machine's etcd answers.", own.healthy)
    yield _one("member_is_leader", "1 if this machine's member leads.", own.role == "leader")
    if own.member_id:
        yield from _of_member(own)


def _of_member(own: MachineStatus) -> Iterator[Metric]:
    yield _one("member_lag_entries", "Raft entries that it has not applied yet.", own.lag)
    yield _one("member_db_size_bytes", "Size of its database file.", own.db_size_bytes)
    yield _one(
        "member_db_size_in_use_bytes", "Used part of its database file.", own.db_size_in_use_bytes
    )


def _of_manager(counters: Counters) -> Iterator[Metric]:
    yield _one(
        "etcd_restarts_total", "Unexpected ends of this machine's etcd.", counters.etcd_restarts
    )
    yield _one("backup_failing", "1 if the last backup here failed.", counters.backup_failing)
    gossip = counters.gossip
    yield _one("gossip_frames_sent_total", "Sent frames of gossip.", gossip.frames_sent)
    yield _one("gossip_frames_received_total", "Received frames.", gossip.frames_received)
    refused = {reason: float(count) for reason, count in gossip.frames_refused.items()}
    name = "decube_cluster_gossip_frames_refused_total"
    yield Metric(name, "Refused frames.", refused, "reason")
    expiry = {role: at.timestamp() for role, at in counters.certificates.items()}
    name = "decube_cluster_certificate_not_after_timestamp_seconds"
    yield Metric(name, "Expiry of a certificate of etcd.", expiry, "role")


def _one(name: str, text: str, value: float) -> Metric:
    return Metric(f"decube_cluster_{name}", text, {"": value})


def _seconds(at: str) -> float:
    return datetime.fromisoformat(at).timestamp() if at else 0.0


def _escaped(text: str) -> str:
    return text.replace("\\", r"\\").replace('"', r"\"").replace("\n", r"\n")
