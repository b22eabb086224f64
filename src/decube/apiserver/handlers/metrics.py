"""`/metrics` and `/metrics/slis` of the API port, where Prometheus' job for API servers scrapes."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from prometheus_client import CollectorRegistry

from decube.apiserver.handlers.probes import health_endpoint_response
from decube.apiserver.http.responses import Response
from decube.kit.metrics import render_metrics
from decube.kit.prometheus_text import MEDIA_TYPE, MetricsPage
from decube.kube.version import BUILD_INFO_LABELS

if TYPE_CHECKING:
    from decube.apiserver.flow_control.filter import FlowControlFilter
    from decube.apiserver.health import ApiServerReadinessTracker

METRICS_PATHS: Final = ("/metrics", "/metrics/slis")
_DURATION: Final = b"apiserver_request_duration_seconds"
_SLI_DURATION: Final = b"apiserver_request_sli_duration_seconds"
_OK: Final = 200


class MetricsHandler:
    """Serves `/metrics` (the server's Prometheus registry and APF metrics) and `/metrics/slis`."""

    def __init__(
        self, readiness: ApiServerReadinessTracker, flow_control: FlowControlFilter
    ) -> None:
        self.registry = CollectorRegistry()
        self._readiness = readiness
        self._flow_control = flow_control

    async def handle(self, path: str) -> Response:
        """Serve `/metrics` or `/metrics/slis` in Prometheus' text format."""
        if path == "/metrics":
            body = await self._render_metrics()
        else:
            body = self._render_health_check_metrics()
        return Response(_OK, body, MEDIA_TYPE.encode())

    async def _render_metrics(self) -> bytes:
        text, page = await render_metrics(self.registry), MetricsPage()
        page.add("kubernetes_build_info", "The version of Kubernetes", [(BUILD_INFO_LABELS, 1)])
        self._flow_control.add_priority_level_metrics(page)
        # Rules for availability read the durations under a second name. A copy costs requests
        # nothing, but includes the time in webhooks, which upstream leaves out.
        durations = _lines_of_metric(text, _DURATION).replace(_DURATION, _SLI_DURATION)
        return b"".join((text, durations, page.encode()))

    def _render_health_check_metrics(self) -> bytes:
        page, probes = MetricsPage(), ("healthz", "livez", "readyz")
        samples = [
            ({"name": "server", "type": probe}, self._health_check_gauge_value(probe))
            for probe in probes
        ]
        page.add("kubernetes_healthcheck", "1 if a health check passes", samples)
        return page.encode()

    def _health_check_gauge_value(self, probe: str) -> int:
        return int(health_endpoint_response(f"/{probe}", self._readiness).status == _OK)


def _lines_of_metric(text: bytes, name: bytes) -> bytes:
    """Return the comments and samples of one metric, which are adjacent."""
    if (start := text.find(b"# HELP %s " % name)) < 0:
        return b""
    return text[start : text.find(b"\n# HELP ", start) + 1 or None]
