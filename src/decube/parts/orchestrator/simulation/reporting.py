"""Reports what simulated nodes and their pods use, if the API takes such reports."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import structlog

from decube.client.kubernetes.resource import Resource
from decube.kit.errors import DecubeError, NotFound
from decube.parts.orchestrator.simulation.consumption import reports_of

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Sequence

    from decube.client.kubernetes.client import KubernetesClient
    from decube.kit.clock import Clock
    from decube.parts.orchestrator.model.metadata import Object

REPORTS: Final = Resource("metrics.decube.io/v1", "nodereports")
_PERIOD_S: Final = 10.0
_AT_ONCE: Final = 50
"""The nodes of one request."""
_log = structlog.get_logger("decube.simulation")


async def report_usage(
    api: KubernetesClient, clock: Clock, nodes: Sequence[str], pods: Callable[[], Iterable[Object]]
) -> None:
    """Report every 10 seconds. Ends if the API belongs to another control plane."""
    while True:
        reports = reports_of(nodes, pods())
        for start in range(0, len(reports), _AT_ONCE):
            part = reports[start : start + _AT_ONCE]
            try:
                await api.call("POST", REPORTS.path(), {"nodes": part})
            except NotFound:
                return
            except DecubeError as error:
                _log.warning("the use of nodes could not be reported", error=str(error))
            await clock.sleep(_PERIOD_S * len(part) / len(nodes))
