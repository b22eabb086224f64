"""Prometheus metrics of requests, with kube-apiserver's names and labels."""

from __future__ import annotations

from contextlib import contextmanager
from typing import TYPE_CHECKING, Final

from prometheus_client import Counter, Gauge, Histogram

if TYPE_CHECKING:
    from collections.abc import Iterator

    from prometheus_client import CollectorRegistry

    from decube.apiserver.http.request_info import ResourceRequest
    from decube.kit.clock import Clock
    from decube.registry.cache.catalogue import KindCatalogue

_LABELS: Final = ("verb", "group", "version", "resource", "subresource", "scope")
_VERBS: Final = {"create": "POST", "update": "PUT"}
_BUCKETS_S: Final = (0.005, 0.025, 0.05, 0.1, 0.2, 0.4, 0.6, 0.8, 1.0, 2.0, 5.0, 10.0, 30.0, 60.0)


class RequestMetrics:
    """Prometheus metrics for the number and duration of Kubernetes API requests."""

    def __init__(self, clock: Clock) -> None:
        self._monotonic_s = clock.monotonic_s
        self._requests = Counter(
            "apiserver_request",
            "Completed requests for objects of the Kubernetes API",
            (*_LABELS, "code"),
            registry=None,
        )
        self._durations = Histogram(
            "apiserver_request_duration_seconds",
            "Time from a request to the end of its response, watches left out",
            _LABELS,
            buckets=_BUCKETS_S,
            registry=None,
        )
        self._watches = Gauge(
            "apiserver_longrunning_requests",
            "Running watches of the Kubernetes API",
            _LABELS,
            registry=None,
        )
        self._counters: dict[tuple[tuple[str, ...], int], Counter] = {}
        """The series of `_requests` by their other labels and their code."""

    def register_with(self, registry: CollectorRegistry) -> None:
        """Register the metrics with a Prometheus registry."""
        for metric in (self._requests, self._durations, self._watches):
            registry.register(metric)

    def drop_series_of_deleted_kinds(self, catalogue: KindCatalogue) -> None:
        """Drop the series of CRDs that are gone, which would enlarge every later scrape."""
        served = {(kind.group, kind.version, kind.resource) for kind in catalogue}
        for labels, status in [key for key in self._counters if key[0][1:4] not in served]:
            del self._counters[labels, status]
            self._requests.remove(*labels, status)
            self._durations.remove(*labels)
            self._watches.remove(*labels)

    def record_request(self, target: ResourceRequest, status: int, started_s: float) -> None:
        """Record the status code and duration of a finished API request in the metrics."""
        labels = _request_metric_labels(target)
        self._count(labels, status)
        self._durations.labels(*labels).observe(self._monotonic_s() - started_s)

    @contextmanager
    def track_streamed_request(
        self, target: ResourceRequest, status: int, started_s: float
    ) -> Iterator[None]:
        """Record a streamed API request, such as a watch, in the metrics during a `with` block."""
        labels = _request_metric_labels(target)
        self._count(labels, status)
        if target.verb == "watch":
            with self._watches.labels(*labels).track_inprogress():
                yield
            return
        yield
        self._durations.labels(*labels).observe(self._monotonic_s() - started_s)

    def _count(self, labels: tuple[str, ...], status: int) -> None:
        if (counter := self._counters.get((labels, status))) is None:
            counter = self._counters[labels, status] = self._requests.labels(*labels, status)
        counter.inc()


def _request_metric_labels(target: ResourceRequest) -> tuple[str, ...]:
    kind = target.kind
    scope = "resource" if target.name else "namespace" if target.namespace else "cluster"
    verb = _VERBS.get(target.verb) or target.verb.upper()
    return verb, kind.group, kind.version, kind.resource, target.subresource, scope
