"""The metrics of snapshots."""

from __future__ import annotations

from typing import TYPE_CHECKING

from prometheus_client import CollectorRegistry, Counter, Gauge, Histogram

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.snapshots.manifest import Manifest

_BUCKETS_S = (0.1, 0.5, 1.0, 5.0, 15.0, 60.0, 300.0, 900.0, 3600.0)


class SnapshotMetrics:
    """The Prometheus counters and gauges of snapshots. Label values are bounded."""

    def __init__(self, registry: CollectorRegistry | None = None) -> None:
        registry = registry or CollectorRegistry()
        self._attempts = Counter(
            "decube_snapshots",
            "Attempts to create a snapshot, by result",
            ["result"],
            registry=registry,
        )
        for result in ("completed", "failed", "skipped"):
            self._attempts.labels(result)
        self._created = Counter("decube_snapshot_created", "Completed snapshots", registry=registry)
        self._size = Gauge(
            "decube_snapshot_size_bytes",
            "Plain size of the last snapshot that this server completed",
            registry=registry,
        )
        self._stored = Gauge(
            "decube_snapshot_stored_bytes",
            "Stored size of the last snapshot that this server completed",
            registry=registry,
        )
        self._all = Gauge(
            "decube_snapshots_size_bytes",
            "Stored size of all snapshots in the location, when it was last listed",
            registry=registry,
        )
        self._succeeded_at = Gauge(
            "decube_snapshot_last_success_timestamp_seconds",
            "Time of the last snapshot that this server completed; 0: none",
            registry=registry,
        )
        self._duration = Histogram(
            "decube_snapshot_duration_seconds",
            "Duration of completed snapshots",
            registry=registry,
            buckets=_BUCKETS_S,
        )
        self._restores = Counter(
            "decube_snapshot_restores",
            "Restores in place, by result",
            ["result"],
            registry=registry,
        )
        self._deletions = Counter(
            "decube_snapshot_deletions", "Snapshots that users deleted", registry=registry
        )
        for result in ("completed", "failed"):
            self._restores.labels(result)

    def completed(self, manifest: Manifest, wall_s: float, duration_s: float) -> None:
        """Count a completed snapshot."""
        self._attempts.labels("completed").inc()
        self._created.inc()
        self._size.set(manifest.size_bytes)
        self._stored.set(manifest.stored_bytes)
        self._succeeded_at.set(wall_s)
        self._duration.observe(duration_s)

    def listed(self, manifests: Sequence[Manifest]) -> None:
        """Record the total size of all snapshots, after they were listed."""
        self._all.set(sum(manifest.stored_bytes for manifest in manifests))

    def deleted(self) -> None:
        """Count a snapshot that a user deleted."""
        self._deletions.inc()

    def failed(self) -> None:
        """Count a failed attempt to create a snapshot."""
        self._attempts.labels("failed").inc()

    def skipped(self) -> None:
        """Count a scheduled snapshot that was not needed."""
        self._attempts.labels("skipped").inc()

    def restored(self, result: str) -> None:
        """Count a restore in place with the result `completed` or `failed`."""
        self._restores.labels(result).inc()
