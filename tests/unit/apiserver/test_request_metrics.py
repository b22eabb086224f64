"""Requests are counted with the names and labels that dashboards for Kubernetes use."""

from __future__ import annotations

from prometheus_client import CollectorRegistry

from decube.apiserver.http.request_info import ResourceRequest
from decube.apiserver.request_metrics import RequestMetrics
from decube.kit.clock import ManualClock
from decube.kube.kinds import built_in_kind
from decube.kube.usage.kinds import USAGE_KINDS
from decube.registry.cache.catalogue import KindCatalogue

PODS = built_in_kind("v1", "Pod")


def labels(verb: str, scope: str) -> dict[str, str]:
    pods = {"group": "", "version": "v1", "resource": "pods", "subresource": ""}
    return {"verb": verb, "scope": scope, **pods}


async def test_requests_are_counted_and_measured() -> None:
    registry, clock = CollectorRegistry(), ManualClock()
    metrics = RequestMetrics(clock)
    metrics.register_with(registry)
    began_s = clock.monotonic_s()
    with metrics.track_streamed_request(ResourceRequest(PODS, "create", "default"), 201, began_s):
        await clock.advance(0.3)
    created = labels("POST", "namespace")
    value = registry.get_sample_value
    assert value("apiserver_request_total", {**created, "code": "201"}) == 1
    name = "apiserver_request_duration_seconds_bucket"
    assert value(name, {**created, "le": "0.2"}) == 0
    assert value(name, {**created, "le": "0.4"}) == 1


def test_running_watches_are_counted_without_a_duration() -> None:
    registry, clock = CollectorRegistry(), ManualClock()
    metrics = RequestMetrics(clock)
    metrics.register_with(registry)
    watching = labels("WATCH", "cluster")
    value = registry.get_sample_value
    with metrics.track_streamed_request(ResourceRequest(PODS, "watch"), 200, clock.monotonic_s()):
        assert value("apiserver_longrunning_requests", watching) == 1
    assert value("apiserver_longrunning_requests", watching) == 0
    assert value("apiserver_request_total", {**watching, "code": "200"}) == 1
    assert value("apiserver_request_duration_seconds_count", watching) is None


def test_the_series_of_a_kind_end_when_it_is_no_longer_served() -> None:
    registry, metrics = CollectorRegistry(), RequestMetrics(ManualClock())
    metrics.register_with(registry)
    for kind in (PODS, *USAGE_KINDS):
        with metrics.track_streamed_request(ResourceRequest(kind, "watch"), 200, 0):
            metrics.record_request(ResourceRequest(kind, "list"), 200, 0)
    metrics.drop_series_of_deleted_kinds(KindCatalogue())
    for metric in registry.collect():
        assert {sample.labels["group"] for sample in metric.samples} == {""}
