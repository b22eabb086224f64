"""Writes Prometheus' text format, for processes that cannot spare 2.5 MB for its client library.

# HELP kubelet_running_pods Pods with a running sandbox
# TYPE kubelet_running_pods gauge
kubelet_running_pods{node="one"} 3
"""

from __future__ import annotations

from bisect import bisect_left
from itertools import accumulate
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping, Sequence

type Labels = Mapping[str, str] | str
"""Label values by name, or what `format_labels` has made of them."""
type Sample = tuple[Labels, float]
MEDIA_TYPE: Final = "text/plain; version=0.0.4; charset=utf-8"


class Histogram:
    """Counts observations in buckets with ascending upper `bounds`."""

    def __init__(self, bounds: Sequence[float]) -> None:
        self.bounds = bounds
        self.counts = [0] * (len(bounds) + 1)
        self.total = 0.0

    def observe(self, value: float) -> None:
        """Record an observation."""
        self.counts[bisect_left(self.bounds, value)] += 1
        self.total += value


class MetricsPage:
    """The response to a scrape. Metrics without samples are left out."""

    def __init__(self) -> None:
        self._lines: list[str] = []

    def add(
        self, name: str, help_text: str, samples: Iterable[Sample], timestamp_ms: int | None = None
    ) -> None:
        """Add a counter if `name` ends with `_total`, and a gauge otherwise."""
        end = "\n" if timestamp_ms is None else f" {timestamp_ms}\n"
        lines = [f"{_series(name, labels)} {value}{end}" for labels, value in samples]
        self._add_lines(name, help_text, "counter" if name.endswith("_total") else "gauge", lines)

    def add_histograms(
        self, name: str, help_text: str, histograms: Iterable[tuple[Mapping[str, str], Histogram]]
    ) -> None:
        """Add a histogram for each set of labels."""
        lines = []
        for labels, histogram in histograms:
            bounds = (*(f"{bound:g}" for bound in histogram.bounds), "+Inf")
            for bound, count in zip(bounds, accumulate(histogram.counts), strict=True):
                lines.append(f"{_series(f'{name}_bucket', {**labels, 'le': bound})} {count}\n")
            lines.append(f"{_series(f'{name}_sum', labels)} {histogram.total}\n")
            lines.append(f"{_series(f'{name}_count', labels)} {sum(histogram.counts)}\n")
        self._add_lines(name, help_text, "histogram", lines)

    def encode(self) -> bytes:
        """Return the page."""
        return "".join(self._lines).encode()

    def _add_lines(self, name: str, help_text: str, metric_type: str, lines: list[str]) -> None:
        if lines:
            head = f"# HELP {name} {help_text}\n# TYPE {name} {metric_type}\n"
            self._lines.append(head + "".join(lines))


def format_labels(labels: Mapping[str, str]) -> str:
    """Return labels as `a="1",b="2"`, for those that many samples share."""
    return ",".join([f'{name}="{escape_label_value(value)}"' for name, value in labels.items()])


def escape_label_value(value: str) -> str:
    """Escape what would end the value of a label."""
    return value.replace("\\", r"\\").replace('"', r"\"").replace("\n", r"\n")


def _series(name: str, labels: Labels) -> str:
    text = labels if isinstance(labels, str) else format_labels(labels)
    return f"{name}{{{text}}}" if text else name
