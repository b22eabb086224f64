"""Serves `metrics.k8s.io`, like metrics-server, and receives the usage reports of nodes.

Names and labels come from the watch caches, so deleted nodes and pods are never listed.
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final

import msgspec

from decube.apiserver.http.content import decode_body, negotiate_object_table_or_metadata
from decube.apiserver.http.responses import Response, json_response, success_status
from decube.apiserver.tables.columns import NAME, Column, field_cell_renderer
from decube.apiserver.tables.convertor import build_table_object, partial_object_metadata
from decube.kit.tasks import cooperative_batches
from decube.kube.errors import StatusError, not_found
from decube.kube.kinds import NODES, PODS
from decube.kube.node_users import NODE_USER_PREFIX
from decube.kube.quantities import Quantity, parse_quantity
from decube.kube.usage.reports import UsageReportList, parse_usage_reports
from decube.model.timestamps import rfc3339
from decube.registry.storage.selection import IndexedObjectFields, parse_selection_predicate

if TYPE_CHECKING:
    from datetime import datetime

    from decube.apiserver.http.request import ApiRequest
    from decube.apiserver.http.request_info import QueryParameters, ResourceRequest
    from decube.apiserver.tables.columns import Cell
    from decube.kit.clock import Clock
    from decube.kube.metadata import Object
    from decube.kube.usage.reports import ContainerUsage, NodeUsage, ResourceUsageCache
    from decube.objects.cache_storage import Entry
    from decube.registry.cache.watch_caches import WatchCacheManager

_CREATED: Final = 201
_NANO: Final = 10**9
_MI: Final = 2**20
_BATCH_SIZE: Final = 200
_DECODER: Final = msgspec.json.Decoder(UsageReportList)


class ResourceMetricsHandler:
    """Serves the CPU and memory usage of nodes and pods."""

    def __init__(
        self, usage: ResourceUsageCache, watch_caches: WatchCacheManager, clock: Clock
    ) -> None:
        self._usage = usage
        self._watch_caches = watch_caches
        self._clock = clock

    async def handle(self, target: ResourceRequest, request: ApiRequest) -> Response:
        """Get or list node or pod metrics, or store those a kubelet pushes. Raises API errors."""
        if target.verb == "create":
            reports = await _decode_cpu_and_memory_usage_reports(
                await request.read_decompressed_body(), request.header(b"content-type")
            )
            _forbid_reporting_metrics_of_other_nodes(reports, request.user_name)
            self._usage.store_reports(reports)
            return json_response(success_status(), _CREATED)
        representation = negotiate_object_table_or_metadata(request.header(b"accept"))
        items = await self._list_node_or_pod_metrics(target, request.query)
        if representation == "Table":
            return json_response(await _metrics_table(items, self._clock.now(), request.query))
        head = {"kind": target.kind.list_kind, "apiVersion": target.kind.api_version}
        if representation == "PartialObjectMetadata":
            items = [partial_object_metadata(metrics) for metrics in items]
            head = {"kind": "PartialObjectMetadataList", "apiVersion": "meta.k8s.io/v1"}
        if target.name:
            return json_response(items[0])
        return json_response({**head, "metadata": {}, "items": items})

    async def _list_node_or_pod_metrics(
        self, target: ResourceRequest, query: QueryParameters
    ) -> list[Object]:
        """Return the metrics of the selected nodes or pods. Raises `StatusError`."""
        kind = PODS if target.kind.is_namespaced else NODES
        cache = self._watch_caches.for_kind(kind).cache
        await cache.wait_until_loaded()
        if target.name:
            entry = cache.get(kind.key(*target.key))
            metrics = None if entry is None else self._build_node_or_pod_metrics(target, entry)
            if metrics is None:
                raise not_found(target.kind, target.name)
            return [metrics]
        selection = parse_selection_predicate(
            kind, query.get("labelSelector", ""), query.get("fieldSelector", "")
        )
        namespace = target.namespace
        entries = cache.select("namespace", namespace) if namespace else cache.entries()
        in_order = sorted(entries, key=lambda entry: entry.row.key)
        items = [
            self._build_node_or_pod_metrics(target, entry)
            async for batch in cooperative_batches(in_order, _BATCH_SIZE)
            for entry in batch
            if selection.matches(entry.row, entry.view)
        ]
        return [metrics for metrics in items if metrics is not None]

    def _build_node_or_pod_metrics(
        self, target: ResourceRequest, entry: Entry[IndexedObjectFields]
    ) -> Object | None:
        """Return an object's `NodeMetrics` or `PodMetrics`; None without a recent usage sample."""
        if target.kind.is_namespaced:
            key = PODS.parse_key(entry.row.key)
            sample = self._usage.pod_usage(entry.view.spec.node_name, *key)
        else:
            key = NODES.parse_key(entry.row.key)
            sample = self._usage.node_usage(key[1])
        if sample is None:
            return None
        namespace, name = key
        metadata: Object = {"name": name, "creationTimestamp": rfc3339(self._clock.now())}
        if namespace:
            metadata["namespace"] = namespace
        if entry.view.labels:
            metadata["labels"] = entry.view.labels
        containers = [
            {"name": used.name, "usage": _usage_to_resource_list(used)} for used in sample.consumers
        ]
        return {
            "kind": target.kind.kind,
            "apiVersion": target.kind.api_version,
            "metadata": metadata,
            "timestamp": rfc3339(sample.time),
            "window": f"{sample.window_s:g}s",
            **({"containers": containers} if namespace else {"usage": containers[0]["usage"]}),
        }


async def _decode_cpu_and_memory_usage_reports(content: bytes, media_type: str) -> UsageReportList:
    """Decode the CPU and memory usage that a kubelet pushes. Raises `StatusError` or `Invalid`.

    Reports are large, so JSON is decoded straight into the structs, without an intermediate dict.
    """
    if media_type.startswith("application/json"):
        with suppress(msgspec.DecodeError):  # the slow path has better errors
            return _DECODER.decode(content)
    return parse_usage_reports((await decode_body(content, media_type)).as_json_object())


def _usage_to_resource_list(used: ContainerUsage | NodeUsage) -> dict[str, str]:
    memory = Quantity(used.memory_bytes * _NANO, "binary")
    return {"cpu": str(Quantity(used.cpu_nano_cores)), "memory": str(memory)}


def _usage_column_formatter(resource: str) -> Cell:
    """Return a function that renders the containers' total usage of a resource, such as `250m`."""

    def format_total_usage(metrics: Object, _: datetime) -> str:
        containers = metrics.get("containers", [metrics])
        used = [parse_quantity(container["usage"][resource]) for container in containers]
        total = Quantity(sum(quantity.nano for quantity in used))
        return f"{total.milli_value}m" if resource == "cpu" else f"{total.value // _MI}Mi"

    return format_total_usage


_COLUMNS: Final = (
    NAME,
    Column("cpu", _usage_column_formatter("cpu"), format="quantity"),
    Column("memory", _usage_column_formatter("memory"), format="quantity"),
    Column("Window", field_cell_renderer("window"), format="duration"),
)


async def _metrics_table(
    items: list[Object], now: datetime, query: QueryParameters
) -> dict[str, Any]:
    is_complete = query.get("includeObject") == "Object"
    rows = [
        {
            "cells": [column.cell(metrics, now) for column in _COLUMNS],
            "object": metrics if is_complete else partial_object_metadata(metrics),
        }
        async for batch in cooperative_batches(items, _BATCH_SIZE)
        for metrics in batch
    ]
    return build_table_object(_COLUMNS, rows)


def _forbid_reporting_metrics_of_other_nodes(reports: UsageReportList, user: str) -> None:
    """Raise `StatusError` if a kubelet reports the CPU and memory usage of another node."""
    node = user.removeprefix(NODE_USER_PREFIX)
    if node != user and any(report.name != node for report in reports.nodes):
        raise StatusError("Forbidden", f'node "{node}" can only report about itself')
