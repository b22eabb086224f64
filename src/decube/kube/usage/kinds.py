"""The kinds of `metrics.k8s.io` and of usage reports. Their objects are never stored."""

from __future__ import annotations

from typing import Final

from decube.kube.kinds import ResourceKind

METRICS_GROUP: Final = "metrics.k8s.io"
CUSTOM_METRICS_GROUP: Final = "custom.metrics.k8s.io"
EXTERNAL_METRICS_GROUP: Final = "external.metrics.k8s.io"
METRICS_API_GROUPS: Final = frozenset({METRICS_GROUP, CUSTOM_METRICS_GROUP, EXTERNAL_METRICS_GROUP})
_REPORTS_GROUP: Final = "metrics.decube.io"
USAGE_GROUPS: Final = frozenset({METRICS_GROUP, _REPORTS_GROUP})


def _new_metrics_api_kind(resource: str, kind: str, *, is_namespaced: bool) -> ResourceKind:
    return ResourceKind(
        group=METRICS_GROUP,
        version="v1beta1",
        resource=resource,
        kind=kind,
        is_namespaced=is_namespaced,
        verbs=("get", "list"),
    )


NODE_REPORTS: Final[ResourceKind] = ResourceKind(
    group=_REPORTS_GROUP,
    version="v1",
    resource="nodereports",
    kind="NodeReport",
    is_namespaced=False,
    verbs=("create",),
)
NODE_METRICS: Final = _new_metrics_api_kind("nodes", "NodeMetrics", is_namespaced=False)
POD_METRICS: Final = _new_metrics_api_kind("pods", "PodMetrics", is_namespaced=True)
USAGE_KINDS: Final = (NODE_METRICS, POD_METRICS, NODE_REPORTS)
