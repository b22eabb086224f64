"""Reads the current values of an HPA's metrics, like upstream's `restMetricsClient`.

Custom and external metrics come from aggregated API servers. CPU and memory usage comes from the
reports of the node agents (DeCube's kubelets), unless a metrics-server serves `metrics.k8s.io`.
"""

from __future__ import annotations

from collections.abc import Mapping
from datetime import datetime
from typing import TYPE_CHECKING, Final, NamedTuple

import msgspec

from decube.controllers.autoscaler.replica_calculator import MetricError, PodMetric
from decube.kit.durations import parse_duration
from decube.kit.errors import Invalid
from decube.kube.errors import StatusError
from decube.kube.label_selectors import format_label_selector
from decube.kube.metadata import key_of, name_of
from decube.kube.quantities import parse_quantity
from decube.kube.resource_lists import CPU, MEMORY
from decube.kube.usage.kinds import CUSTOM_METRICS_GROUP, EXTERNAL_METRICS_GROUP, METRICS_GROUP
from decube.model.selector import read_selector

if TYPE_CHECKING:
    from decube.apiserver.aggregation.aggregator import Aggregator
    from decube.apiserver.aggregation.extension_server import ExtensionServer
    from decube.kube.api import (
        CrossVersionObjectReference,
        MetricIdentifier,
        MetricSpec,
        ObjectMetricSource,
        Pod,
    )
    from decube.kube.usage.reports import ResourceUsageCache
    from decube.registry.cache.catalogue import KindCatalogue

type MetricReading = Mapping[str, PodMetric] | int | MetricError
"""A value for each pod by name, one value in milli-units, or the reason why there is none."""
_VERSIONS: Final = ("v1", "v1beta2", "v1beta1")
_DEFAULT_WINDOW_S: Final = 60
_INT64_MAX: Final = 2**63 - 1


class MetricQueryScope(NamedTuple):
    """The namespace of an autoscaler, and the label selector and pods of its target."""

    namespace: str
    selector: str
    pods: list[Pod]


class _PartialObjectReference(msgspec.Struct, frozen=True):
    name: str = ""


class _MetricValue(msgspec.Struct, rename="camel"):
    value: str | float
    timestamp: datetime | None = None
    described_object: _PartialObjectReference = _PartialObjectReference()
    window_seconds: int | None = None


class _MetricValueList(msgspec.Struct):
    items: list[_MetricValue] | None = None


class _ContainerMetrics(msgspec.Struct):
    name: str
    usage: dict[str, str] = {}


class _PodMetrics(msgspec.Struct):
    metadata: _PartialObjectReference
    timestamp: datetime
    window: str
    containers: list[_ContainerMetrics] | None = None


class _PodMetricsList(msgspec.Struct):
    items: list[_PodMetrics] | None = None


class MetricsClient:
    """Reads resource, pod, object and external metrics."""

    def __init__(
        self, usage: ResourceUsageCache, aggregator: Aggregator, catalogue: KindCatalogue
    ) -> None:
        self._usage = usage
        self._aggregator = aggregator
        self._catalogue = catalogue

    async def read_metric(
        self, metric: MetricSpec, scope: MetricQueryScope, now: datetime
    ) -> MetricReading:
        """Return the current value of a metric. An error is returned, not raised."""
        subject = ""
        try:
            match metric["type"]:
                case "Pods":
                    subject = f"metric {metric['pods']['metric']['name']}"
                    return await self._read_pods_metric(metric["pods"]["metric"], scope, now)
                case "Object":
                    source, described = metric["object"], metric["object"]["describedObject"]
                    owner = f"{described['kind']} {scope.namespace}/{described['name']}"
                    subject = f"metric {source['metric']['name']} on {owner}"
                    return await self._read_object_metric(source, scope.namespace)
                case "External":
                    identifier = metric["external"]["metric"]
                    subject = f"external metric {scope.namespace}/{identifier['name']}"
                    return await self._read_external_metric(identifier, scope.namespace)
            resource = (metric.get("containerResource") or metric["resource"])["name"]
            container = metric.get("containerResource", {}).get("container", "")
            subject = f"metrics for resource {resource}"
            return await self._read_resource_metric(resource, container, scope)
        except (MetricError, StatusError, Invalid, ValueError) as error:
            return MetricError(f"unable to get {subject}: {error}")

    async def _read_resource_metric(
        self, resource: str, container: str, scope: MetricQueryScope
    ) -> dict[str, PodMetric]:
        """Return each pod's usage of a resource in the named container; "" means all containers."""
        server = self._find_metrics_api_server(METRICS_GROUP)
        if server is None:
            return self._kubelet_reported_pod_usage(resource, container, scope.pods)
        path = server.object_path("pods", scope.namespace, labelSelector=scope.selector)
        metrics = {}
        for pod in (
            await _send_metrics_api_get(server, path, _PodMetricsList, "resource")
        ).items or ():
            usages = [
                measured.usage
                for measured in pod.containers or ()
                if container in ("", measured.name)
            ]
            if usages and all(resource in usage for usage in usages):
                total = sum(parse_quantity(usage[resource]).milli_value for usage in usages)
                window_s = parse_duration(pod.window).seconds
                metrics[pod.metadata.name] = PodMetric(total, pod.timestamp, window_s)
        return metrics

    def _kubelet_reported_pod_usage(
        self, resource: str, container: str, pods: list[Pod]
    ) -> dict[str, PodMetric]:
        metrics = {}
        for pod in pods:
            usage = self._usage.pod_usage(pod["spec"].get("nodeName", ""), *key_of(pod))
            if usage is None:
                continue
            containers = [sample for sample in usage.consumers if container in ("", sample.name)]
            if containers and resource in (CPU, MEMORY):
                total = sum(sample.in_milli_units(resource) for sample in containers)
                metrics[name_of(pod)] = PodMetric(total, usage.time, usage.window_s)
        return metrics

    async def _read_pods_metric(
        self, metric: MetricIdentifier, scope: MetricQueryScope, now: datetime
    ) -> dict[str, PodMetric]:
        server = self._metrics_api_server_or_raise(CUSTOM_METRICS_GROUP)
        query = {
            "labelSelector": scope.selector,
            "metricLabelSelector": _metric_label_selector(metric),
        }
        path = server.object_path("pods", scope.namespace, "*", metric["name"], **query)
        return {
            item.described_object.name: PodMetric(
                _metric_milli_value(item),
                item.timestamp or now,
                item.window_seconds or _DEFAULT_WINDOW_S,
            )
            for item in await _fetch_metric_values(server, path, "custom")
        }

    async def _read_object_metric(self, source: ObjectMetricSource, namespace: str) -> int:
        server = self._metrics_api_server_or_raise(CUSTOM_METRICS_GROUP)
        described, metric = source["describedObject"], source["metric"]
        resource = self._resolve_group_resource(described)
        # Whatever namespace is named, an autoscaler gets only the metrics of its own.
        segments = ("metrics", "") if resource == "namespaces" else (resource, described["name"])
        query = {"metricLabelSelector": _metric_label_selector(metric)}
        path = server.object_path(segments[0], namespace, segments[1], metric["name"], **query)
        first, *others = await _fetch_metric_values(server, path, "custom")
        if others:
            count = len(others) + 1
            raise MetricError(
                f"the custom metrics API server returned {count} results when we asked for exactly "
                "one"
            )
        return _metric_milli_value(first)

    async def _read_external_metric(self, metric: MetricIdentifier, namespace: str) -> int:
        server = self._metrics_api_server_or_raise(EXTERNAL_METRICS_GROUP)
        name, selector = (
            metric["name"].lower(),
            _metric_label_selector(metric),
        )  # as client-go sends it
        path = server.object_path(name, namespace, labelSelector=selector)
        return sum(map(_metric_milli_value, await _fetch_metric_values(server, path, "external")))

    def _resolve_group_resource(self, reference: CrossVersionObjectReference) -> str:
        group, name = reference.get("apiVersion", "").rpartition("/")[0], reference["kind"]
        aggregated = (
            kind
            for server in self._aggregator.servers.values()
            for kind in server.kinds_supporting_verbs()
            if (kind.group, kind.kind) == (group, name)
        )
        kind = self._catalogue.resolve_group_kind(group, name) or next(aggregated, None)
        if kind is None:
            raise MetricError(f'no matches for kind "{name}" in group "{group}"')
        return kind.group_resource

    def _find_metrics_api_server(self, group: str) -> ExtensionServer | None:
        """Return the server of a metrics API group, preferring available, then newer versions."""
        candidates = (self._aggregator.servers.get(f"{group}/{version}") for version in _VERSIONS)
        return max(filter(None, candidates), key=lambda server: server.is_available, default=None)

    def _metrics_api_server_or_raise(self, group: str) -> ExtensionServer:
        server = self._find_metrics_api_server(group)
        if server is None:
            raise MetricError(
                f"no APIService serves {group}: install an adapter such as KEDA or "
                "prometheus-adapter"
            )
        return server


async def _send_metrics_api_get[T](
    server: ExtensionServer, path: str, result: type[T], api: str
) -> T:
    try:
        return await server.request_json("GET", path, result)
    except StatusError as error:
        message = f"unable to fetch metrics from {api} metrics API: {error.message}"
        raise MetricError(message) from error


async def _fetch_metric_values(server: ExtensionServer, path: str, api: str) -> list[_MetricValue]:
    items = (await _send_metrics_api_get(server, path, _MetricValueList, api)).items
    if not items:
        raise MetricError(f"no metrics returned from {api} metrics API")
    return items


def _metric_label_selector(metric: MetricIdentifier) -> str:
    """Validate and format a metric's selector. KEDA accepts `a=b`, but not the equal `a in (b)`."""
    selector = metric.get("selector", {})
    read_selector(selector, "selector")
    return format_label_selector(selector)


def _metric_milli_value(item: _MetricValue) -> int:
    return min(parse_quantity(str(item.value)).milli_value, _INT64_MAX)
