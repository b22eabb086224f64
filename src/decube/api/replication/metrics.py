"""The metrics of replication, read when they are scraped."""

from __future__ import annotations

from typing import TYPE_CHECKING

from prometheus_client.metrics_core import GaugeMetricFamily
from prometheus_client.registry import Collector

if TYPE_CHECKING:
    from collections.abc import Iterator

    from prometheus_client.metrics_core import Metric

    from decube.api.replication.service import Replicator


class ReplicationMetrics(Collector):
    """Metrics of this server, and of each peer by its configured address."""

    def __init__(self, replicator: Replicator) -> None:
        self._replicator = replicator

    def describe(self) -> Iterator[Metric]:
        """Return nothing: peers come and go."""
        return iter(())

    def collect(self) -> Iterator[Metric]:
        """Return the current values."""
        state = self._replicator.state()
        help_text = "Age of the oldest revision that this server lacks; 0 for a primary"
        yield GaugeMetricFamily(
            "decube_replication_lag_seconds", help_text, value=state.lag_seconds
        )
        help_text = "The term of replication, raised by each promotion"
        yield GaugeMetricFamily("decube_replication_term", help_text, value=state.term)
        help_text = "1 while this server is the primary"
        primary = float(state.role == "primary")
        yield GaugeMetricFamily("decube_replication_is_primary", help_text, value=primary)
        help_text = "1 unless this server is a standby that lacks data of its cluster"
        yield GaugeMetricFamily(
            "decube_replication_has_copy", help_text, value=float(state.has_copy)
        )
        help_text = "1 while this server and another primary reject each other"
        conflict = float(bool(state.conflict))
        yield GaugeMetricFamily("decube_replication_conflict", help_text, value=conflict)
        help_text = "Files of writes that were never replicated"
        yield GaugeMetricFamily("decube_replication_tails", help_text, value=len(state.tails))
        connected = _by_peer("connected", "1 while the peer is connected")
        help_text = (
            "Age of the oldest revision that the peer lacks; an upper bound while disconnected"
        )
        lag = _by_peer("lag_seconds", help_text)
        revision = _by_peer("revision", "The revision that the peer has")
        for peer in state.peers:
            connected.add_metric((peer.address,), float(peer.connected))
            if peer.last_heartbeat:  # before it, neither is known
                lag.add_metric((peer.address,), peer.lag_seconds)
                revision.add_metric((peer.address,), peer.revision)
        yield from (connected, lag, revision)


def _by_peer(name: str, help_text: str) -> GaugeMetricFamily:
    return GaugeMetricFamily(f"decube_replication_peer_{name}", help_text, labels=("peer",))
