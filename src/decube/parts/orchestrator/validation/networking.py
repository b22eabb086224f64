"""The names, name servers and host ports of pods."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.validation import formats
from decube.parts.orchestrator.validation.values import validate_format, validate_ip

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.api import PodSpec
    from decube.parts.orchestrator.model.field_errors import FieldErrors

_DNS_POLICIES: Final = ("ClusterFirstWithHostNet", "ClusterFirst", "Default", "None")
_NAMESERVERS_MAX: Final = 3
_SEARCHES_MAX: Final = 32
_SEARCH_CHARACTERS_MAX: Final = 2048
_HOSTNAME_MAX: Final = 64
_SEARCH_LABEL: Final = "_?[a-z0-9]([-_a-z0-9]*[a-z0-9])?"
_search_domain: Final = formats.RegexFormat(
    rf"{_SEARCH_LABEL}(\.{_SEARCH_LABEL})*",
    "a lowercase RFC 1123 subdomain must consist of lower case alphanumeric characters, '_', '-' "
    "or '.', and must start and end with an alphanumeric character",
    formats.SUBDOMAIN_MAX,
    "example.com",
)


def _validate_networking(spec: PodSpec, path: str, errors: FieldErrors) -> None:
    """Validate a pod's host ports, DNS settings, hostname and `hostAliases`."""
    if spec.get("hostNetwork"):
        _validate_host_network_ports(spec, f"{path}.containers", errors)
    if spec["dnsPolicy"] not in _DNS_POLICIES:
        errors.unsupported(f"{path}.dnsPolicy", spec["dnsPolicy"], _DNS_POLICIES)
    _validate_dns_config(spec, f"{path}.dnsConfig", errors)
    for name in ("hostname", "subdomain"):
        if spec.get(name):
            validate_format(spec[name], formats.dns_label, f"{path}.{name}", errors)
    if "hostnameOverride" in spec:
        _validate_hostname_override(spec, f"{path}.hostnameOverride", errors)
    for index, alias in enumerate(spec.get("hostAliases", ())):
        field_path = f"{path}.hostAliases[{index}]"
        validate_ip(alias["ip"], f"{field_path}.ip", errors)
        for name_index, hostname in enumerate(alias.get("hostnames", ())):
            validate_format(
                hostname, formats.subdomain, f"{field_path}.hostnames[{name_index}]", errors
            )


def _validate_host_network_ports(spec: PodSpec, path: str, errors: FieldErrors) -> None:
    """Validate that `hostPort` equals `containerPort` in a pod with `hostNetwork`."""
    for container_index, container in enumerate(spec.get("containers") or ()):
        for index, port in enumerate(container.get("ports", ())):
            if port.get("hostPort") not in (None, port["containerPort"]):
                detail = "must match `containerPort` when `hostNetwork` is true"
                errors.invalid(
                    f"{path}[{container_index}].ports[{index}].hostPort", port["hostPort"], detail
                )


def _validate_dns_config(spec: PodSpec, path: str, errors: FieldErrors) -> None:
    config = spec.get("dnsConfig")
    if config is None:
        if spec["dnsPolicy"] == "None":
            errors.required(path, "must provide `dnsConfig` when `dnsPolicy` is None")
        return
    servers = config.get("nameservers", [])
    if not servers and spec["dnsPolicy"] == "None":
        detail = "must provide at least one DNS nameserver when `dnsPolicy` is None"
        errors.required(f"{path}.nameservers", detail)
        return
    if len(servers) > _NAMESERVERS_MAX:
        detail = f"must not have more than {_NAMESERVERS_MAX} nameservers"
        errors.invalid(f"{path}.nameservers", servers, detail)
    for index, server in enumerate(servers):
        validate_ip(server, f"{path}.nameservers[{index}]", errors)
    _validate_searches(config.get("searches", []), f"{path}.searches", errors)
    for index, option in enumerate(config.get("options", ())):
        if not option.get("name"):
            errors.required(f"{path}.options[{index}]", "must not be empty")


def _validate_searches(searches: list[str], path: str, errors: FieldErrors) -> None:
    """Validate the DNS search domains."""
    if len(searches) > _SEARCHES_MAX:
        errors.invalid(path, searches, f"must not have more than {_SEARCHES_MAX} search paths")
    if len(" ".join(searches)) > _SEARCH_CHARACTERS_MAX:
        detail = (
            f"must not have more than {_SEARCH_CHARACTERS_MAX} characters (including spaces) in the "
            "search list"
        )
        errors.invalid(path, searches, detail)
    for index, search in enumerate(searches):
        if search != ".":
            validate_format(search.removesuffix("."), _search_domain, f"{path}[{index}]", errors)


def _validate_hostname_override(spec: PodSpec, path: str, errors: FieldErrors) -> None:
    name = spec["hostnameOverride"]
    if spec.get("setHostnameAsFQDN"):
        errors.forbidden(path, "may not be specified when setHostnameAsFQDN is true")
    if spec.get("hostNetwork"):
        errors.forbidden(path, "may not be specified when hostNetwork is true")
    if len(name) > _HOSTNAME_MAX:
        errors.too_long(path, _HOSTNAME_MAX)
    validate_format(name, formats.subdomain, path, errors)
