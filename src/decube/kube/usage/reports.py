"""The usage reports of nodes, and the cache of each node's latest report.

An agent sends one report for each of its nodes, many in one request:

    POST /apis/metrics.decube.io/v1/nodereports
    {"nodes": [{"name": "node-1", "windowSeconds": 10, "cpuNanoCores": 250000000,
                "memoryBytes": 1073741824,
                "pods": [{"namespace": "default", "name": "web-1",
                          "containers": [{"name": "web", "cpuNanoCores": 120000000,
                                          "memoryBytes": 67108864}]}]}]}

`cpuNanoCores` is the average over the window. Each report replaces the previous one of its node,
and expires after 90 seconds.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated, Final, NamedTuple

import msgspec

from decube.kit.errors import Exhausted, Invalid

if TYPE_CHECKING:
    from datetime import datetime

    from decube.kit.clock import Clock

_REPORT_TTL_S: Final = 90.0
_NODES_MAX: Final = 50_000
_NonNegative = Annotated[int, msgspec.Meta(ge=0, le=2**63 - 1)]
_Name = Annotated[str, msgspec.Meta(min_length=1, max_length=253)]


class _CpuAndMemoryUsage(
    msgspec.Struct, frozen=True, forbid_unknown_fields=True, rename="camel", kw_only=True
):
    name: _Name
    cpu_nano_cores: _NonNegative
    memory_bytes: _NonNegative

    def in_milli_units(self, resource: str) -> int:
        """Return the usage of "cpu" in millicores, or of memory in thousandths of a byte."""
        return -(-self.cpu_nano_cores // 10**6) if resource == "cpu" else self.memory_bytes * 1000


class ContainerUsage(_CpuAndMemoryUsage, frozen=True, gc=False):
    """The CPU and memory usage of a container."""


class PodUsage(msgspec.Struct, frozen=True, forbid_unknown_fields=True, gc=False):
    """The usage of each container of a pod."""

    namespace: _Name
    name: _Name
    containers: tuple[ContainerUsage, ...]


class NodeUsage(_CpuAndMemoryUsage, frozen=True):
    """The total usage of a node, and the usage of its pods."""

    window_seconds: Annotated[float, msgspec.Meta(gt=0, le=3600)]
    pods: tuple[PodUsage, ...] = ()


class UsageReportList(msgspec.Struct, forbid_unknown_fields=True, rename="camel"):
    """The request body in which nodes report their CPU and memory usage to the API server."""

    nodes: tuple[NodeUsage, ...]
    kind: str = "NodeReport"
    api_version: str = "metrics.decube.io/v1"


def parse_usage_reports(sent: object) -> UsageReportList:
    """Parse the nodes' CPU and memory usage from a request body. Raises `Invalid` if malformed."""
    try:
        return msgspec.convert(sent, UsageReportList)
    except msgspec.ValidationError as error:
        raise Invalid(f"the report cannot be read: {error}") from error


class UsageSample(NamedTuple):
    """The CPU and memory usage of a pod's containers or a node, over `window_s` seconds."""

    time: datetime
    window_s: float
    consumers: tuple[ContainerUsage | NodeUsage, ...]


class _CachedNodeUsage(NamedTuple):
    """A node's latest usage report, with its arrival time and its pods indexed by key."""

    arrived_s: float
    time: datetime
    node: NodeUsage
    pods: dict[tuple[str, str], PodUsage]


class ResourceUsageCache:
    """Holds the latest usage report of each node, until it expires."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._nodes: dict[str, _CachedNodeUsage] = {}
        self._checked_s = clock.monotonic_s()

    def store_reports(self, reports: UsageReportList) -> None:
        """Store each node's latest usage report. Raises `Exhausted` if too many nodes report."""
        now_s, now = self._clock.monotonic_s(), self._clock.now()
        if now_s - self._checked_s > _REPORT_TTL_S:
            self._checked_s = now_s
            self._nodes = {
                name: report
                for name, report in self._nodes.items()
                if self._is_report_within_ttl(report)
            }
        added = {node.name for node in reports.nodes if node.name not in self._nodes}
        if len(self._nodes) + len(added) > _NODES_MAX:
            raise Exhausted(f"more than {_NODES_MAX} nodes report what they use")
        for node in reports.nodes:
            pods = {(pod.namespace, pod.name): pod for pod in node.pods}
            self._nodes[node.name] = _CachedNodeUsage(now_s, now, node, pods)

    def node_usage(self, name: str) -> UsageSample | None:
        """Return the usage of a node, None without a recent report."""
        report = self._nodes.get(name)
        if report is None or not self._is_report_within_ttl(report):
            return None
        return UsageSample(report.time, report.node.window_seconds, (report.node,))

    def pod_usage(self, node: str, namespace: str, name: str) -> UsageSample | None:
        """Return the usage of a pod's containers, None without a recent report from its node."""
        report = self._nodes.get(node)
        pod = report.pods.get((namespace, name)) if report else None
        if report is None or pod is None or not self._is_report_within_ttl(report):
            return None
        return UsageSample(report.time, report.node.window_seconds, pod.containers)

    def _is_report_within_ttl(self, report: _CachedNodeUsage) -> bool:
        return self._clock.monotonic_s() - report.arrived_s <= _REPORT_TTL_S
