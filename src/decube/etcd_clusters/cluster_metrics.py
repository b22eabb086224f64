"""Adds the metrics of the etcd member's manager to those of its server."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from prometheus_client.metrics_core import CounterMetricFamily, GaugeMetricFamily
from prometheus_client.registry import Collector

from decube.etcd_clusters.api.metrics import Metric, list_metrics

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.etcd_clusters.manager import Manager

_INTERVAL_S: Final = 15.0


class ClusterMetrics(Collector):
    """The manager's latest metrics. `run` polls, so that no scrape waits for a dead member."""

    def __init__(self, manager: Manager) -> None:
        self._manager = manager
        self._metrics: list[Metric] = []

    async def run(self) -> None:
        """Query the members until cancelled."""
        manager = self._manager
        while True:
            self._metrics = list_metrics(await manager.service.status(), manager.metric_counters())
            await manager.context.clock.sleep(_INTERVAL_S)

    def collect(self) -> Iterator[CounterMetricFamily | GaugeMetricFamily]:
        """Yield the metrics of the last query."""
        for metric in self._metrics:
            kind = CounterMetricFamily if metric.name.endswith("_total") else GaugeMetricFamily
            family = kind(metric.name, metric.help, labels=[metric.label] if metric.label else [])
            for label_value, value in metric.values.items():
                family.add_metric([label_value] if metric.label else [], float(value))
            yield family
