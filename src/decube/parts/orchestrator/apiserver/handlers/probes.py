"""`/livez`, `/healthz` and `/readyz`, which agree with `/health` of the REST API.

    state                                     /health          /readyz            /livez
    the store stopped writing                 503              500                500
    the store is full                         503              500                200
    the same, with ?exclude=NOSPACE           200              200                200
    unreadable objects, failing controllers   200 `unhealthy`  200 with warning   200

All servers share the last two states. They must stay in a load balancer, because the repair needs
the API.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.apiserver.http.responses import Response, add_warning_headers

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.parts.orchestrator.health import ApiServerReadinessTracker

_LIVE: Final = "/livez"
_READY: Final = "/readyz"
PROBE_PATHS: Final = ("/healthz", _LIVE, _READY)
_TEXT: Final = b"text/plain; charset=utf-8"
_OK, _FAILED = 200, 500
_NOT_BOOTSTRAPPED: Final = "the first objects are missing, or the roles of users are unknown"


def health_endpoint_response(
    path: str, query: Mapping[str, str], readiness: ApiServerReadinessTracker
) -> Response:
    """Respond to `/livez`, `/healthz` or `/readyz`, ignoring the etcd alarm in `exclude`."""
    server, is_liveness = readiness.server, path.startswith(_LIVE)
    excluded, warning = query.get("exclude", ""), ""
    failures = {"ping": "", "etcd": ""}
    if server is not None:
        alarm = "" if is_liveness or server.alarm() == excluded else server.alarm()
        failures["etcd"] = server.stopped() or (alarm and f"ALARM {alarm}")
        warning = "" if is_liveness or excluded else server.degraded()
    if path.startswith(_READY):
        failures["bootstrap"] = "" if readiness.is_ready else _NOT_BOOTSTRAPPED
    failure = next(filter(None, failures.values()), "")
    text = failure or (f"degraded: {warning}" if warning else "ok")
    if "verbose" in query:
        text = _format_checks(path.split("/")[1], failures)
    response = Response(_FAILED if failure else _OK, text.encode(), _TEXT)
    return add_warning_headers(response, (warning,)) if warning and not failure else response


def _format_checks(endpoint: str, failures: dict[str, str]) -> str:
    """Return a line for each check and one for the result, like `handleRootHealth`."""
    lines = (
        f"[-]{name} failed: {failure}\n" if failure else f"[+]{name} ok\n"
        for name, failure in failures.items()
    )
    return f"{''.join(lines)}{endpoint} check {'failed' if any(failures.values()) else 'passed'}\n"
