"""Defaulting and validation of a container's probes and lifecycle hooks."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Any, Final, Literal

from decube.kube.validation.values import (
    validate_non_negative_fields,
    validate_port,
    validate_port_number_or_name,
)

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from decube.kube.api import (
        Container,
        EphemeralContainer,
        ExecAction,
        GRPCAction,
        HTTPGetAction,
        LifecycleHandler,
        Probe,
        SleepAction,
        TCPSocketAction,
    )
    from decube.kube.field_errors import FieldErrorList

PROBES: Final = ("livenessProbe", "readinessProbe", "startupProbe")
_HOOKS: Final[tuple[Literal["postStart", "preStop"], ...]] = ("postStart", "preStop")
_NUMERIC_FIELDS: Final = (
    "initialDelaySeconds",
    "timeoutSeconds",
    "periodSeconds",
    "successThreshold",
    "failureThreshold",
)
_SCHEMES: Final = frozenset({"HTTP", "HTTPS"})
_HEADER_NAME: Final = "[-A-Za-z0-9]+"


def set_probe_and_hook_defaults(container: Container | EphemeralContainer) -> None:
    """Set the defaults of a container's probes and lifecycle hooks."""
    for name in PROBES:
        if name in container:
            probe = container[name]
            probe.setdefault("timeoutSeconds", 1)
            probe.setdefault("periodSeconds", 10)
            probe.setdefault("successThreshold", 1)
            probe.setdefault("failureThreshold", 3)
            _set_http_get_defaults(probe)
            if "grpc" in probe:
                probe["grpc"]["service"] = probe["grpc"].get("service") or ""
    if hooks := container.get("lifecycle"):
        for hook in _HOOKS:
            _set_http_get_defaults(hooks.get(hook, {}))


def _set_http_get_defaults(handler: Probe | LifecycleHandler) -> None:
    if "httpGet" in handler:
        handler["httpGet"].setdefault("path", "/")
        handler["httpGet"].setdefault("scheme", "HTTP")


def validate_probes_and_hooks(
    container: Container | EphemeralContainer,
    grace_s: int | None,
    path: str,
    errors: FieldErrorList,
) -> None:
    """Validate the lifecycle hooks and probes of a regular or sidecar container."""
    hooks = container.get("lifecycle", {})
    for hook in _HOOKS:
        if hook in hooks:
            _validate_probe_or_hook_handler(
                hooks[hook], grace_s, f"{path}.lifecycle.{hook}", errors
            )
    for name in PROBES:
        if name in container:
            _validate_probe(container[name], name, f"{path}.{name}", errors)


def _validate_probe(probe: Probe, name: str, path: str, errors: FieldErrorList) -> None:
    _validate_probe_or_hook_handler(probe, None, path, errors)
    validate_non_negative_fields(probe, _NUMERIC_FIELDS, path, errors)
    grace_s = probe.get("terminationGracePeriodSeconds")
    if grace_s is not None:
        field_path = f"{path}.terminationGracePeriodSeconds"
        if grace_s <= 0:
            errors.invalid(field_path, grace_s, "must be greater than 0")
        if name == "readinessProbe":
            errors.invalid(field_path, grace_s, "must not be set for readinessProbes")
    if name != "readinessProbe" and probe["successThreshold"] != 1:
        errors.invalid(f"{path}.successThreshold", probe["successThreshold"], "must be 1")


def _validate_probe_or_hook_handler(
    handler: Mapping[str, object], grace_s: int | None, path: str, errors: FieldErrorList
) -> None:
    """Validate that a probe or hook has exactly one action, and validate that action."""
    actions = [name for name in _ACTION_VALIDATORS if name in handler]
    if not actions:
        errors.required(path, "must specify a handler type")
        return
    for name in actions[1:]:
        errors.forbidden(f"{path}.{name}", "may not specify more than 1 handler type")
    _ACTION_VALIDATORS[actions[0]](handler[actions[0]], grace_s, f"{path}.{actions[0]}", errors)


def _validate_exec_action(
    action: ExecAction, _: int | None, path: str, errors: FieldErrorList
) -> None:
    if not action.get("command"):
        errors.required(f"{path}.command")


def _validate_http_get_action(
    action: HTTPGetAction, _: int | None, path: str, errors: FieldErrorList
) -> None:
    validate_port_number_or_name(action["port"], f"{path}.port", errors)
    if action["scheme"] not in _SCHEMES:
        errors.unsupported(f"{path}.scheme", action["scheme"], _SCHEMES)
    for header in action.get("httpHeaders", ()):
        if not re.fullmatch(_HEADER_NAME, header["name"]):
            detail = "a valid HTTP header must consist of alphanumeric characters or '-'"
            example = f"(e.g. 'X-Header-Name', regex used for validation is '{_HEADER_NAME}')"
            errors.invalid(f"{path}.httpHeaders", header["name"], f"{detail} {example}")


def _validate_tcp_socket_action(
    action: TCPSocketAction, _: int | None, path: str, errors: FieldErrorList
) -> None:
    validate_port_number_or_name(action["port"], f"{path}.port", errors)


def _validate_grpc_action(
    action: GRPCAction, _: int | None, path: str, errors: FieldErrorList
) -> None:
    validate_port(action["port"], f"{path}.port", errors)


def _validate_sleep_action(
    action: SleepAction, grace_s: int | None, path: str, errors: FieldErrorList
) -> None:
    if grace_s is not None and not 0 <= action["seconds"] <= grace_s:
        detail = f"must be non-negative and less than terminationGracePeriodSeconds ({grace_s})"
        errors.invalid(path, action["seconds"], detail)


_ACTION_VALIDATORS: Final[dict[str, Callable[[Any, int | None, str, FieldErrorList], None]]] = {
    "exec": _validate_exec_action,
    "httpGet": _validate_http_get_action,
    "tcpSocket": _validate_tcp_socket_action,
    "grpc": _validate_grpc_action,
    "sleep": _validate_sleep_action,
}
