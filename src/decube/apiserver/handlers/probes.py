"""`/livez`, `/healthz` and `/readyz`, which agree with `/health` of DeCube's own REST API.

    state                                     /health          /readyz            /livez
    the store stopped writing                 503              500                500
    the store is full                         503              200 with warning   200
    the same, with ?exclude=NOSPACE           200              200                200
    unreadable objects, failing controllers   200 `unhealthy`  200 with warning   200

A full store, unreadable objects and failing controllers affect all servers at once. The servers
must then stay in their load balancer, because the repair needs the API. The single check
`/readyz/etcd` fails on a full store.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.apiserver.health import POST_START_HOOKS
from decube.apiserver.http.responses import Response, add_warning_headers, path_not_found_error

if TYPE_CHECKING:
    from collections.abc import Collection

    from decube.apiserver.health import ApiServerReadinessTracker

_LIVE: Final = "/livez"
_READY: Final = "/readyz"
_FULL: Final = "NOSPACE"
PROBE_PATHS: Final = ("/healthz", _LIVE, _READY)
_TEXT: Final = b"text/plain; charset=utf-8"
_OK, _FAILED = 200, 500
_NOT_BOOTSTRAPPED: Final = "the first objects are missing, or the roles of users are unknown"


def health_endpoint_response(
    path: str,
    readiness: ApiServerReadinessTracker,
    excluded: Collection[str] = (),
    *,
    is_verbose: bool = False,
) -> Response:
    """Respond to `/livez`, `/healthz` or `/readyz`, or to one of its checks, as in `/readyz/etcd`.

    `excluded` has the checks and etcd alarms to ignore. Raises `StatusError`.
    """
    endpoint, _, check = path.strip("/").partition("/")
    server = readiness.server
    ignored = excluded if check else (*excluded, _FULL)
    failures = _run_health_checks(f"/{endpoint}", ignored, readiness)
    if check and check not in failures:
        raise path_not_found_error()
    failures = {check: failures[check]} if check else failures
    failures = {name: failure for name, failure in failures.items() if name not in excluded}
    is_quiet = path.startswith(_LIVE) or excluded or check
    warning = "" if server is None or is_quiet else server.degraded()
    failure = next(filter(None, failures.values()), "")
    text = failure or (f"degraded: {warning}" if warning else "ok")
    if server is not None and not is_quiet and server.alarm() == _FULL:
        warning = warning or f"ALARM {_FULL}"  # the body stays `ok`, which some checks expect
    if is_verbose:
        text = _format_health_check_results(endpoint, failures)
    response = Response(_FAILED if failure else _OK, text.encode(), _TEXT)
    return add_warning_headers(response, (warning,)) if warning and not failure else response


def _run_health_checks(
    endpoint: str, excluded_alarms: Collection[str], readiness: ApiServerReadinessTracker
) -> dict[str, str]:
    """Map each health check's name to its failure message, or to "" if it passed.

    An unfinished start-up fails only `/readyz`, not `/livez` or `/healthz`.
    """
    failures = {"ping": "", "etcd": ""}
    if (server := readiness.server) is not None:
        alarm = "" if endpoint == _LIVE or server.alarm() in excluded_alarms else server.alarm()
        failures["etcd"] = server.stopped() or (alarm and f"ALARM {alarm}")
    if endpoint == _READY:
        failures["bootstrap"] = "" if readiness.is_ready else _NOT_BOOTSTRAPPED
    for hook in POST_START_HOOKS:
        if hook in readiness.finished_hooks:
            failures[f"poststarthook/{hook}"] = ""
        elif endpoint == _READY:
            failures[f"poststarthook/{hook}"] = "not finished"
    return failures


def _format_health_check_results(endpoint: str, failures: dict[str, str]) -> str:
    """Return a line for each check and one for the result, like `handleRootHealth`."""
    lines = (
        f"[-]{name} failed: {failure}\n" if failure else f"[+]{name} ok\n"
        for name, failure in failures.items()
    )
    return f"{''.join(lines)}{endpoint} check {'failed' if any(failures.values()) else 'passed'}\n"
