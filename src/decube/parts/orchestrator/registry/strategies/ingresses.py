"""The group `networking.k8s.io`: Ingresses, NetworkPolicies, IPAddresses and ServiceCIDRs."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.model.api import (
    Ingress,
    IngressClass,
)
from decube.parts.orchestrator.model.field_errors import IMMUTABLE
from decube.parts.orchestrator.registry.strategies.base import Strategy
from decube.parts.orchestrator.validation import formats
from decube.parts.orchestrator.validation.values import (
    ip_error,
    validate_format,
    validate_port,
    validate_port_name,
)

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.api import (
        HTTPIngressPath,
        IngressBackend,
        IngressRule,
    )
    from decube.parts.orchestrator.model.field_errors import FieldErrors

INGRESS_CLASS_ANNOTATION: Final = "kubernetes.io/ingress.class"
_PATH_TYPES: Final = frozenset({"Exact", "ImplementationSpecific", "Prefix"})
_INVALID_PATH_SEQUENCES: Final = ("//", "/./", "/../", "%2f", "%2F")
_DOMAIN_PREFIXED_PATH: Final = re.compile(r"[^/]+/.+")
_INVALID_WILDCARD: Final = (
    "a wildcard DNS-1123 subdomain must start with '*.', followed by a valid DNS subdomain, which "
    "must consist of lower case alphanumeric characters, '-' or '.' and end with an alphanumeric "
    "character (e.g. '*.example.com', regex used for validation is "
    r"'\*\.[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*')"
)


class IngressStrategy(Strategy[Ingress]):
    """The strategy of Ingresses. DeCube ships no ingress controller."""

    status_updates_metadata = True

    def validate(self, ingress: Ingress, errors: FieldErrors) -> None:
        """Validate the default backend, rules, TLS entries and class name."""
        spec = ingress["spec"]
        if "defaultBackend" in spec:
            _validate_backend(spec["defaultBackend"], "spec.defaultBackend", errors)
        elif not spec.get("rules"):
            errors.invalid("spec", None, "either `defaultBackend` or `rules` must be specified")
        for index, rule in enumerate(spec.get("rules", ())):
            _validate_ingress_rule(rule, f"spec.rules[{index}]", errors)
        for index, tls in enumerate(spec.get("tls", ())):
            tls_path = f"spec.tls[{index}]"
            for host_index, host in enumerate(tls.get("hosts", ())):
                validate_format(host, _host_error, f"{tls_path}.hosts[{host_index}]", errors)
            if name := tls.get("secretName"):
                validate_format(name, formats.subdomain, f"{tls_path}.secretName", errors)
        if "ingressClassName" in spec:
            validate_format(
                spec["ingressClassName"], formats.subdomain, "spec.ingressClassName", errors
            )

    def validate_create(self, ingress: Ingress, errors: FieldErrors) -> None:
        """Also validate that the class annotation agrees with `spec.ingressClassName`."""
        self.validate(ingress, errors)
        annotation = ingress["metadata"].get("annotations", {}).get(INGRESS_CLASS_ANNOTATION)
        if (
            annotation is not None
            and ingress["spec"].get("ingressClassName", annotation) != annotation
        ):
            detail = "must match `ingressClassName` when both are specified"
            errors.invalid(f"annotations.{INGRESS_CLASS_ANNOTATION}", annotation, detail)


class IngressClassStrategy(Strategy[IngressClass]):
    """The strategy of IngressClasses."""

    def set_defaults(self, ingress_class: IngressClass) -> None:
        """Default `spec.parameters.scope` to `Cluster`."""
        parameters = ingress_class["spec"].get("parameters")
        if parameters is not None and parameters.get("scope") is None:
            parameters["scope"] = "Cluster"

    def validate(self, ingress_class: IngressClass, errors: FieldErrors) -> None:
        """Validate that `spec.controller` is a domain-prefixed path."""
        name = ingress_class["spec"].get("controller")
        if not name:
            errors.required("spec.controller")
        elif not _DOMAIN_PREFIXED_PATH.fullmatch(name):
            detail = 'must be a domain-prefixed path (such as "acme.io/foo")'
            errors.invalid("spec.controller", name, detail)

    def validate_transition(
        self, ingress_class: IngressClass, old: IngressClass, errors: FieldErrors
    ) -> None:
        """Validate that `spec.controller` is unchanged."""
        name = ingress_class["spec"].get("controller")
        if name != old["spec"].get("controller"):
            errors.invalid("spec.controller", name, IMMUTABLE)


def _host_error(host: str) -> str:
    if "*" not in host:
        return formats.subdomain(host)
    return "" if host.startswith("*.") and not formats.subdomain(host[2:]) else _INVALID_WILDCARD


def _validate_ingress_rule(rule: IngressRule, path: str, errors: FieldErrors) -> None:
    if host := rule.get("host"):
        if not ip_error(host):
            errors.invalid(f"{path}.host", host, "must be a DNS name, not an IP address")
        validate_format(host, _host_error, f"{path}.host", errors)
    if "http" not in rule:
        return
    http_paths = rule["http"].get("paths") or ()
    if not http_paths:
        errors.required(f"{path}.http.paths")
    for index, http_path in enumerate(http_paths):
        _validate_http_path(http_path, f"{path}.http.paths[{index}]", errors)


def _validate_http_path(http_path: HTTPIngressPath, path: str, errors: FieldErrors) -> None:
    path_type, url_path = http_path.get("pathType"), http_path.get("path", "")
    if path_type is None:
        errors.required(f"{path}.pathType", "pathType must be specified")
        return
    is_unrestricted = path_type == "ImplementationSpecific"
    if path_type not in _PATH_TYPES:
        errors.unsupported(f"{path}.pathType", path_type, _PATH_TYPES)
    elif not url_path.startswith("/") and (url_path or not is_unrestricted):
        errors.invalid(f"{path}.path", url_path, "must be an absolute path")
    if path_type in _PATH_TYPES and not is_unrestricted:
        for sequence in _INVALID_PATH_SEQUENCES:
            if sequence in url_path:
                errors.invalid(f"{path}.path", url_path, f"must not contain '{sequence}'")
        for suffix in ("/..", "/."):
            if url_path.endswith(suffix):
                errors.invalid(f"{path}.path", url_path, f"cannot end with '{suffix}'")
    _validate_backend(http_path["backend"], f"{path}.backend", errors)


def _validate_backend(backend: IngressBackend, path: str, errors: FieldErrors) -> None:
    service = backend.get("service")
    if service is None:
        if "resource" not in backend:
            errors.invalid(path, "", "resource or service backend is required")
        return
    if "resource" in backend:
        errors.invalid(path, "", "cannot set both resource and service backends")
        return
    if service["name"]:
        validate_format(service["name"], formats.dns_label, f"{path}.service.name", errors)
    else:
        errors.required(f"{path}.service.name")
    name, port_number = service["port"].get("name"), service["port"].get("number")
    if name and port_number:
        errors.invalid(path, "", "cannot set both port name & port number")
    elif name:
        validate_port_name(name, f"{path}.service.port.name", errors)
    elif port_number:
        validate_port(port_number, f"{path}.service.port.number", errors)
    else:
        errors.required(path, "port name or number is required")
