"""Prometheus collectors of plain numbers, for metrics that every request updates.

They expose the same series as the `Counter` and `Histogram` of `prometheus_client`, which need a
lock and several calls for each update. These have no lock, so only one event loop may use them.

A scrape blocks that loop, and each CRD adds series. So these collectors also render their own text:
the library would sort and escape the labels of a histogram again for each bucket.
"""

from __future__ import annotations

import asyncio
import math
from abc import abstractmethod
from bisect import bisect
from collections import defaultdict
from itertools import accumulate
from typing import TYPE_CHECKING, Final

from prometheus_client import disable_created_metrics, generate_latest
from prometheus_client.metrics_core import CounterMetricFamily, HistogramMetricFamily
from prometheus_client.registry import Collector
from prometheus_client.utils import floatToGoString

from decube.kit.prometheus_text import Histogram, escape_label_value

if TYPE_CHECKING:
    from collections.abc import Sequence

    from prometheus_client import CollectorRegistry, Metric

LabelValues = tuple[str | int, ...]
_LARGE_TEXT_BYTES: Final = 64 * 1024

# The creation time of each series would double the size of /metrics.
disable_created_metrics()  # type: ignore[no-untyped-call]


async def render_metrics(registry: CollectorRegistry) -> bytes:
    """Return all metrics in Prometheus' text format. Other tasks run after a large collector."""
    texts = []
    for collector in list(registry._collector_to_names):  # noqa: SLF001 - it has no getter
        if isinstance(collector, ScanningCollector):
            await collector.scan()
        if isinstance(collector, CounterVector | HistogramVector):
            texts.append(collector.render())
        else:
            texts.append(generate_latest(collector))
        if len(texts[-1]) > _LARGE_TEXT_BYTES:
            await asyncio.sleep(0)
    return b"".join(texts)


class ScanningCollector(Collector):
    """A collector that reads too many objects for one step of the event loop."""

    @abstractmethod
    async def scan(self) -> None:
        """Read them in batches, and keep the result for `collect`."""


class CounterVector(Collector):
    """A counter for each tuple of label values: `vector.series["GET", 200] += 1`."""

    def __init__(self, name: str, help_text: str, labels: Sequence[str]) -> None:
        self._name = f"{name}_total"
        self._help_text = help_text
        self._labels = labels
        self.series = defaultdict[LabelValues, int](int)

    def collect(self) -> list[Metric]:
        """Return the current counts."""
        family = CounterMetricFamily(self._name, self._help_text, labels=self._labels)
        for values, count in self.series.items():
            family.add_metric(list(map(str, values)), count)
        return [family]

    describe = collect

    def render(self) -> bytes:
        """Return the current counts as text."""
        name = self._name
        lines = [f"# HELP {name} {self._help_text}\n# TYPE {name} counter\n"]
        for values, count in self.series.items():
            lines.append(f"{name}{{{','.join(_sorted_labels(self._labels, values))}}} {count}.0\n")
        return "".join(lines).encode()


class HistogramVector(Collector):
    """A histogram for each tuple of label values: `vector.series["GET", "pods"].observe(0.1)`."""

    def __init__(
        self, name: str, help_text: str, labels: Sequence[str], bounds: Sequence[float]
    ) -> None:
        self._name = name
        self._help_text = help_text
        self._labels = labels
        self._bounds: list[str] = list(map(floatToGoString, (*bounds, math.inf)))
        self.series = defaultdict[LabelValues, Histogram](lambda: Histogram(bounds))

    def collect(self) -> list[Metric]:
        """Return the current buckets and sums."""
        family = HistogramMetricFamily(self._name, self._help_text, labels=self._labels)
        for values, histogram in self.series.items():
            buckets = list(zip(self._bounds, accumulate(histogram.counts), strict=True))
            family.add_metric(list(map(str, values)), buckets, histogram.total)
        return [family]

    describe = collect

    def render(self) -> bytes:
        """Return the current buckets and sums as text."""
        head = f"# HELP {self._name} {self._help_text}\n# TYPE {self._name} histogram\n"
        series = map(self._render_series, self.series, self.series.values())
        return "".join([head, *series]).encode()

    def _render_series(self, values: LabelValues, histogram: Histogram) -> str:
        name, labels = self._name, _sorted_labels(self._labels, values)
        position = bisect(labels, "le=")
        before, after = ",".join([*labels[:position], ""]), ",".join(["", *labels[position:]])
        lines = [
            f'{name}_bucket{{{before}le="{bound}"{after}}} {count}.0\n'
            for bound, count in zip(self._bounds, accumulate(histogram.counts), strict=True)
        ]
        lines.append(f"{name}_count{{{','.join(labels)}}} {sum(histogram.counts)}.0\n")
        lines.append(f"{name}_sum{{{','.join(labels)}}} {histogram.total}\n")
        return "".join(lines)


def _sorted_labels(names: Sequence[str], values: LabelValues) -> list[str]:
    pairs = zip(names, values, strict=True)
    return sorted([f'{name}="{escape_label_value(str(value))}"' for name, value in pairs])
