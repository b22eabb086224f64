"""The metrics of replicated volumes, which the leader has."""

from __future__ import annotations

from typing import TYPE_CHECKING

from prometheus_client import CollectorRegistry, Counter, Gauge

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.replicas.groups import Pairing
    from decube.replicas.sessions import Session
    from decube.replicas.types import Failover


class ReplicaMetrics:
    """The ages of copies, and the number of switches."""

    def __init__(self, registry: CollectorRegistry | None) -> None:
        self._ages = Gauge(
            "decube_volume_copy_age_seconds",
            "Age of a replicated volume's copy; +Inf until this leader has completed a round",
            ["namespace", "claim"],
            registry=registry,
        )
        self._switches = Counter(
            "decube_volume_switches",
            "Failovers and switchovers of replicated volumes, by result",
            ["kind", "result"],
            registry=registry,
        )

    def show_ages(self, sessions: Mapping[Pairing, Session]) -> None:
        """Replace all ages."""
        self._ages.clear()
        for pairing, session in sessions.items():
            age_s = session.progress().age_s
            for volume in pairing.volumes:
                age = self._ages.labels(pairing.namespace, volume.claim)
                age.set(float("inf") if age_s is None else age_s)

    def count(self, ended: Failover) -> None:
        """Count an operation that has ended."""
        self._switches.labels(ended.kind_name, ended.phase.lower()).inc()
