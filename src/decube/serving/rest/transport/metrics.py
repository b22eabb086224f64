"""The metrics of the ports' memory budgets. The etcd port has the same on its own page."""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING, Final

from prometheus_client.metrics_core import CounterMetricFamily, GaugeMetricFamily
from prometheus_client.registry import Collector

if TYPE_CHECKING:
    from collections.abc import Iterator

    from prometheus_client import Metric

    from decube.serving.rest.transport.listener import HttpListener

_FAMILIES: Final = (
    (GaugeMetricFamily, "memory_bytes", "Memory that the connections and requests of a port hold"),
    (GaugeMetricFamily, "memory_limit_bytes", "The memory budget of a port"),
    (CounterMetricFamily, "evictions", "Connections closed to keep the budget"),
    (CounterMetricFamily, "rejections", "Requests rejected to keep the budget"),
)
"""In the order of `HttpListener.usage`."""


class PortMetrics(Collector):
    """Reads the budgets of listeners at each scrape."""

    def __init__(self) -> None:
        self._listeners: list[tuple[str, HttpListener]] = []

    def add(self, port: str, listener: HttpListener) -> None:
        """Add a listener. A port can have one for each address of its host name."""
        self._listeners.append((port, listener))

    def collect(self) -> Iterator[Metric]:
        """Yield the metrics by port, and by the share of unknown clients or users."""
        shares = [(port, *share) for port, listener in self._listeners for share in listener.usage]
        for index, (family_type, name, help_text) in enumerate(_FAMILIES):
            sums = Counter[tuple[str, str]]()
            for port, clients, *values in shares:
                sums[port, clients] += values[index]
            family = family_type(f"decube_port_{name}", help_text, labels=("port", "clients"))
            for labels, value in sums.items():
                family.add_metric(labels, value)
            yield family
