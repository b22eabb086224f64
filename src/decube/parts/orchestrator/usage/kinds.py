"""The kinds of the API about usage. They have no stored objects."""

from __future__ import annotations

from typing import Final

from decube.parts.orchestrator.model.kinds import ResourceKind

_MEASURED: Final = "metrics.k8s.io"
_REPORTED: Final = "metrics.decube.io"
GROUPS: Final = frozenset({_MEASURED, _REPORTED})


def _measured(resource: str, kind: str, *, is_namespaced: bool) -> ResourceKind:
    return ResourceKind(
        group=_MEASURED,
        version="v1beta1",
        resource=resource,
        kind=kind,
        is_namespaced=is_namespaced,
        verbs=("get", "list"),
    )


USAGE_KINDS: Final = (
    _measured("nodes", "NodeMetrics", is_namespaced=False),
    _measured("pods", "PodMetrics", is_namespaced=True),
    ResourceKind(
        group=_REPORTED,
        version="v1",
        resource="nodereports",
        kind="NodeReport",
        is_namespaced=False,
        verbs=("create",),
    ),
)
