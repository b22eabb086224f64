"""Ingresses and their classes. Their controllers are programs of users."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.model.field_errors import IMMUTABLE
from decube.parts.orchestrator.registry.strategies.base import Described, Strategy
from decube.parts.orchestrator.validation import formats
from decube.parts.orchestrator.validation.values import (
    check_form,
    check_port,
    check_port_name,
    ip_fault,
)

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.field_errors import FieldErrors
    from decube.parts.orchestrator.model.metadata import Object

OLD_INGRESS_CLASS: Final = "kubernetes.io/ingress.class"
_PATH_TYPES: Final = frozenset({"Exact", "ImplementationSpecific", "Prefix"})
_NOT_IN_PATHS: Final = ("//", "/./", "/../", "%2f", "%2F")
_CONTROLLER: Final = re.compile(r"[^/]+/.+")
_WILDCARD: Final = (
    "a wildcard DNS-1123 subdomain must start with '*.', followed by a valid DNS subdomain, which "
    "must consist of lower case alphanumeric characters, '-' or '.' and end with an alphanumeric "
    "character (e.g. '*.example.com', regex used for validation is "
    r"'\*\.[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*')"
)


class Ingresses(Described):
    """Which Services get the requests for hosts and paths."""

    def validate(self, item: Object, causes: FieldErrors) -> None:
        """Check the spec."""
        spec = item["spec"]
        if "defaultBackend" in spec:
            _check_backend(spec["defaultBackend"], "spec.defaultBackend", causes)
        elif not spec.get("rules"):
            causes.invalid("spec", None, "either `defaultBackend` or `rules` must be specified")
        for number, rule in enumerate(spec.get("rules", ())):
            _check_rule(rule, f"spec.rules[{number}]", causes)
        for number, secured in enumerate(spec.get("tls", ())):
            at = f"spec.tls[{number}]"
            for place, host in enumerate(secured.get("hosts", ())):
                check_form(host, _host_fault, f"{at}.hosts[{place}]", causes)
            if name := secured.get("secretName"):
                check_form(name, formats.subdomain, f"{at}.secretName", causes)
        if "ingressClassName" in spec:
            check_form(spec["ingressClassName"], formats.subdomain, "spec.ingressClassName", causes)

    def validate_create(self, item: Object, causes: FieldErrors) -> None:
        """Check also that both ways to name a class agree."""
        self.validate(item, causes)
        old = item["metadata"].get("annotations", {}).get(OLD_INGRESS_CLASS)
        if old is not None and item["spec"].get("ingressClassName", old) != old:
            text = "must match `ingressClassName` when both are specified"
            causes.invalid(f"annotations.{OLD_INGRESS_CLASS}", old, text)


class IngressClasses(Strategy):
    """Which controller serves an Ingress."""

    def set_defaults(self, item: Object) -> None:
        """Look for parameters outside of namespaces."""
        parameters = item["spec"].get("parameters")
        if parameters is not None and parameters.get("scope") is None:
            parameters["scope"] = "Cluster"

    def validate(self, item: Object, causes: FieldErrors) -> None:
        """Check the name of the controller."""
        name = item["spec"].get("controller")
        if not name:
            causes.required("spec.controller")
        elif not _CONTROLLER.fullmatch(name):
            text = 'must be a domain-prefixed path (such as "acme.io/foo")'
            causes.invalid("spec.controller", name, text)

    def validate_transition(self, item: Object, before: Object, causes: FieldErrors) -> None:
        """Check that a class keeps its controller."""
        name = item["spec"].get("controller")
        if name != before["spec"].get("controller"):
            causes.invalid("spec.controller", name, IMMUTABLE)


def _host_fault(host: str) -> str:
    if "*" not in host:
        return formats.subdomain(host)
    return "" if host.startswith("*.") and not formats.subdomain(host[2:]) else _WILDCARD


def _check_rule(rule: Object, at: str, causes: FieldErrors) -> None:
    if host := rule.get("host"):
        if not ip_fault(host):
            causes.invalid(f"{at}.host", host, "must be a DNS name, not an IP address")
        check_form(host, _host_fault, f"{at}.host", causes)
    if "http" not in rule:
        return
    paths = rule["http"].get("paths") or ()
    if not paths:
        causes.required(f"{at}.http.paths")
    for number, path in enumerate(paths):
        _check_path(path, f"{at}.http.paths[{number}]", causes)


def _check_path(path: Object, at: str, causes: FieldErrors) -> None:
    kind, text = path.get("pathType"), path.get("path", "")
    if kind is None:
        causes.required(f"{at}.pathType", "pathType must be specified")
        return
    is_free = kind == "ImplementationSpecific"
    if kind not in _PATH_TYPES:
        causes.unsupported(f"{at}.pathType", kind, _PATH_TYPES)
    elif not text.startswith("/") and (text or not is_free):
        causes.invalid(f"{at}.path", text, "must be an absolute path")
    if kind in _PATH_TYPES and not is_free:
        for part in (one for one in _NOT_IN_PATHS if one in text):
            causes.invalid(f"{at}.path", text, f"must not contain '{part}'")
        for end in (one for one in ("/..", "/.") if text.endswith(one)):
            causes.invalid(f"{at}.path", text, f"cannot end with '{end}'")
    _check_backend(path["backend"], f"{at}.backend", causes)


def _check_backend(backend: Object, at: str, causes: FieldErrors) -> None:
    service = backend.get("service")
    if service is None:
        if "resource" not in backend:
            causes.invalid(at, "", "resource or service backend is required")
        return
    if "resource" in backend:
        causes.invalid(at, "", "cannot set both resource and service backends")
        return
    if service["name"]:
        check_form(service["name"], formats.dns_label, f"{at}.service.name", causes)
    else:
        causes.required(f"{at}.service.name")
    name, number = service["port"].get("name"), service["port"].get("number")
    if name and number:
        causes.invalid(at, "", "cannot set both port name & port number")
    elif name:
        check_port_name(name, f"{at}.service.port.name", causes)
    elif number:
        check_port(number, f"{at}.service.port.number", causes)
    else:
        causes.required(at, "port name or number is required")
