"""Prometheus collectors of plain numbers, for metrics that every request updates.

They expose the same text as the `Counter` and `Histogram` of `prometheus_client`, which need a lock
and several calls for each update. These have no lock, so only one event loop may use them.
"""

from __future__ import annotations

import math
from itertools import accumulate
from typing import TYPE_CHECKING, Final, TypeVar

import prometheus_client.metrics
from prometheus_client.metrics_core import CounterMetricFamily, HistogramMetricFamily
from prometheus_client.registry import Collector
from prometheus_client.utils import floatToGoString

from decube.kit.clock import SystemClock
from decube.kit.prometheus_text import Histogram

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from prometheus_client import Metric

Value = TypeVar("Value")
LabelValues = tuple[str | int, ...]
_CLOCK: Final = SystemClock()


class Series(dict[LabelValues, Value]):
    """The values of a metric by their label values. A lookup creates a missing one."""

    def __init__(self, new_value: Callable[[], Value]) -> None:
        self._new_value = new_value
        self._created_s: dict[LabelValues, float] = {}

    def __missing__(self, labels: LabelValues) -> Value:
        self._created_s[labels] = _CLOCK.unix_s()
        value = self[labels] = self._new_value()
        return value

    def ensure(self, labels: LabelValues) -> Value:
        """Return a value, which is exposed from now on, even without an update."""
        return self[labels]

    def created_s(self, labels: LabelValues) -> float | None:
        """Return the value of a `_created` series; None after `disable_created_metrics`."""
        is_exposed = prometheus_client.metrics._use_created  # noqa: SLF001 - it has no getter
        return self._created_s[labels] if is_exposed else None


class CounterVector(Collector):
    """A counter for each tuple of label values: `vector.series["GET", 200] += 1`."""

    def __init__(self, name: str, help_text: str, labels: Sequence[str]) -> None:
        self._name = name
        self._help_text = help_text
        self._labels = labels
        self.series: Series[int] = Series(int)

    def collect(self) -> list[Metric]:
        """Return the current counts."""
        family = CounterMetricFamily(self._name, self._help_text, labels=self._labels)
        for values, count in self.series.items():
            family.add_metric(list(map(str, values)), count, self.series.created_s(values))
        return [family]

    describe = collect


class HistogramVector(Collector):
    """A histogram for each tuple of label values: `vector.series["GET", "pods"].observe(0.1)`."""

    def __init__(
        self, name: str, help_text: str, labels: Sequence[str], bounds: Sequence[float]
    ) -> None:
        self._name = name
        self._help_text = help_text
        self._labels = labels
        self._bounds: list[str] = list(map(floatToGoString, (*bounds, math.inf)))
        self.series = Series(lambda: Histogram(bounds))

    def collect(self) -> list[Metric]:
        """Return the current buckets and sums."""
        family = HistogramMetricFamily(self._name, self._help_text, labels=self._labels)
        for values, histogram in self.series.items():
            texts = list(map(str, values))
            buckets = list(zip(self._bounds, accumulate(histogram.counts), strict=True))
            family.add_metric(texts, buckets, histogram.total)
            if (created_s := self.series.created_s(values)) is not None:
                labels = dict(zip(self._labels, texts, strict=True))
                family.add_sample(f"{self._name}_created", labels, created_s)
        return [family]

    describe = collect
