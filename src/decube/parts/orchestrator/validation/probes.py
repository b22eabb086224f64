"""Probes and lifecycle hooks of containers, and the actions that both use."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Any, Final

from decube.parts.orchestrator.validation.values import (
    check_not_negative,
    check_port,
    check_port_reference,
)

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.parts.orchestrator.model.field_errors import FieldErrors
    from decube.parts.orchestrator.model.metadata import Object

PROBES: Final = ("livenessProbe", "readinessProbe", "startupProbe")
HOOKS: Final = ("postStart", "preStop")
_DEFAULTS: Final = {
    "timeoutSeconds": 1,
    "periodSeconds": 10,
    "successThreshold": 1,
    "failureThreshold": 3,
}
_SCHEMES: Final = frozenset({"HTTP", "HTTPS"})
_HEADER: Final = "[-A-Za-z0-9]+"


def default_probes(container: Object) -> None:
    """Set the defaults of a container's probes and hooks."""
    for name in PROBES:
        if name in container:
            probe = container[name]
            for field, value in _DEFAULTS.items():
                probe.setdefault(field, value)
            _default_http(probe)
            if "grpc" in probe:
                probe["grpc"]["service"] = probe["grpc"].get("service") or ""
    for name in HOOKS:
        _default_http(container.get("lifecycle", {}).get(name, {}))


def _default_http(handler: Object) -> None:
    if "httpGet" in handler:
        handler["httpGet"].setdefault("path", "/")
        handler["httpGet"].setdefault("scheme", "HTTP")


def check_probes(container: Object, grace_s: int | None, at: str, causes: FieldErrors) -> None:
    """Check the hooks and probes of a container that runs as long as its pod."""
    hooks = container.get("lifecycle", {})
    for name in HOOKS:
        if name in hooks:
            _check_handler(hooks[name], grace_s, f"{at}.lifecycle.{name}", causes)
    for name in PROBES:
        if name in container:
            _check_probe(container[name], name, f"{at}.{name}", causes)


def _check_probe(probe: Object, name: str, at: str, causes: FieldErrors) -> None:
    _check_handler(probe, None, at, causes)
    check_not_negative(probe, ("initialDelaySeconds", *_DEFAULTS), at, causes)
    grace_s = probe.get("terminationGracePeriodSeconds")
    if grace_s is not None:
        field = f"{at}.terminationGracePeriodSeconds"
        if grace_s <= 0:
            causes.invalid(field, grace_s, "must be greater than 0")
        if name == "readinessProbe":
            causes.invalid(field, grace_s, "must not be set for readinessProbes")
    if name != "readinessProbe" and probe["successThreshold"] != 1:
        causes.invalid(f"{at}.successThreshold", probe["successThreshold"], "must be 1")


def _check_handler(handler: Object, grace_s: int | None, at: str, causes: FieldErrors) -> None:
    """Check that there is one action, and that."""
    found = [name for name in _ACTIONS if name in handler]
    if not found:
        causes.required(at, "must specify a handler type")
        return
    for name in found[1:]:
        causes.forbidden(f"{at}.{name}", "may not specify more than 1 handler type")
    _ACTIONS[found[0]](handler[found[0]], grace_s, f"{at}.{found[0]}", causes)


def _check_exec(action: Object, _: int | None, at: str, causes: FieldErrors) -> None:
    if not action.get("command"):
        causes.required(f"{at}.command")


def _check_http(action: Object, _: int | None, at: str, causes: FieldErrors) -> None:
    check_port_reference(action["port"], f"{at}.port", causes)
    if action["scheme"] not in _SCHEMES:
        causes.unsupported(f"{at}.scheme", action["scheme"], _SCHEMES)
    for header in action.get("httpHeaders", ()):
        if not re.fullmatch(_HEADER, header["name"]):
            text = "a valid HTTP header must consist of alphanumeric characters or '-'"
            example = f"(e.g. 'X-Header-Name', regex used for validation is '{_HEADER}')"
            causes.invalid(f"{at}.httpHeaders", header["name"], f"{text} {example}")


def _check_tcp(action: Object, _: int | None, at: str, causes: FieldErrors) -> None:
    check_port_reference(action["port"], f"{at}.port", causes)


def _check_grpc(action: Object, _: int | None, at: str, causes: FieldErrors) -> None:
    check_port(action["port"], f"{at}.port", causes)


def _check_sleep(action: Object, grace_s: int | None, at: str, causes: FieldErrors) -> None:
    if grace_s is not None and not 0 <= action["seconds"] <= grace_s:
        text = f"must be non-negative and less than terminationGracePeriodSeconds ({grace_s})"
        causes.invalid(at, action["seconds"], text)


_ACTIONS: Final[dict[str, Callable[[dict[str, Any], int | None, str, FieldErrors], None]]] = {
    "exec": _check_exec,
    "httpGet": _check_http,
    "tcpSocket": _check_tcp,
    "grpc": _check_grpc,
    "sleep": _check_sleep,
}
