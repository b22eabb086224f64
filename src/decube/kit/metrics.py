"""Renders the metrics of `prometheus_client` without blocking the event loop for a whole scrape.

Each CRD adds series, and the library needs about 100 ms to render those of a hundred CRDs.
"""

from __future__ import annotations

import asyncio
import copy
from abc import abstractmethod
from typing import TYPE_CHECKING, Final

from prometheus_client import disable_created_metrics, generate_latest
from prometheus_client.registry import Collector

if TYPE_CHECKING:
    from prometheus_client import CollectorRegistry, Metric

_BATCH_SAMPLES: Final = 250

# The creation time of each series would double the size of /metrics.
disable_created_metrics()  # type: ignore[no-untyped-call]


class ScanningCollector(Collector):
    """A collector that reads too many objects for one step of the event loop."""

    @abstractmethod
    async def scan(self) -> None:
        """Read them in batches, and keep the result for `collect`."""


async def render_metrics(registry: CollectorRegistry) -> bytes:
    """Return all metrics in Prometheus' text format. Other tasks run between batches of samples."""
    texts = []
    for collector in list(registry._collector_to_names):  # noqa: SLF001 - it has no getter
        if isinstance(collector, ScanningCollector):
            await collector.scan()
        for metric in list(collector.collect()):
            for start in range(0, len(metric.samples) or 1, _BATCH_SAMPLES):
                if len(metric.samples) > _BATCH_SAMPLES:
                    await asyncio.sleep(0)
                text = generate_latest(_SampleBatch(metric, start))
                # Only the first batch keeps the lines HELP and TYPE.
                texts.append(text.split(b"\n", 2)[2] if start else text)
    return b"".join(texts)


class _SampleBatch(Collector):
    """Some of the samples of a metric."""

    def __init__(self, metric: Metric, start: int) -> None:
        self._metric = copy.copy(metric)
        self._metric.samples = metric.samples[start : start + _BATCH_SAMPLES]

    def collect(self) -> list[Metric]:
        return [self._metric]
