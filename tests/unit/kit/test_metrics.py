"""The collectors of plain numbers expose what those of `prometheus_client` expose."""

from __future__ import annotations

import re

import pytest
from prometheus_client import CollectorRegistry, Counter, Histogram, generate_latest

from decube.kit.metrics import CounterVector, HistogramVector

BOUNDS = (0.00005, 0.1, 1.0, 60.0)


def text_without_times(registry: CollectorRegistry) -> str:
    return re.sub(r"(_created\{.*\}) .*", r"\1", generate_latest(registry).decode())


@pytest.mark.parametrize("has_created", [False, True])
def test_the_text_equals_that_of_the_library(
    monkeypatch: pytest.MonkeyPatch, *, has_created: bool
) -> None:
    monkeypatch.setattr("prometheus_client.metrics._use_created", has_created)
    expected, actual = CollectorRegistry(), CollectorRegistry()
    counter = Counter("calls", "Calls", ("verb", "code"), registry=expected)
    histogram = Histogram("call_seconds", "Time", ("verb",), registry=expected, buckets=BOUNDS)
    counts = CounterVector("calls", "Calls", ("verb", "code"))
    durations = HistogramVector("call_seconds", "Time", ("verb",), BOUNDS)
    actual.register(counts)
    actual.register(durations)
    assert text_without_times(actual) == text_without_times(expected)
    for verb, code, duration_s in (("PUT", 200, 0.1), ("GET", 404, 0.0), ("PUT", 200, 61.0)):
        counter.labels(verb, code).inc()
        histogram.labels(verb).observe(duration_s)
        counts.series[verb, code] += 1
        durations.series[(verb,)].observe(duration_s)
    assert text_without_times(actual) == text_without_times(expected)
