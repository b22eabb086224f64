"""The names, name servers and host ports of pods."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.validation import formats
from decube.parts.orchestrator.validation.values import check_form, check_ip

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.field_errors import FieldErrors
    from decube.parts.orchestrator.model.metadata import Object

_POLICIES: Final = ("ClusterFirstWithHostNet", "ClusterFirst", "Default", "None")
_SERVERS_MAX: Final = 3
_SEARCHES_MAX: Final = 32
_SEARCH_LETTERS_MAX: Final = 2048
_HOST_NAME_MAX: Final = 64
_LABEL: Final = "_?[a-z0-9]([-_a-z0-9]*[a-z0-9])?"
_search_path: Final = formats.Form(
    rf"{_LABEL}(\.{_LABEL})*",
    "a lowercase RFC 1123 subdomain must consist of lower case alphanumeric characters, '_', '-' "
    "or '.', and must start and end with an alphanumeric character",
    formats.SUBDOMAIN_MAX,
    "example.com",
)


def check_networking(spec: Object, at: str, causes: FieldErrors) -> None:
    """Check what a pod's spec says about its network."""
    if spec.get("hostNetwork"):
        _check_host_ports(spec, f"{at}.containers", causes)
    if spec["dnsPolicy"] not in _POLICIES:
        causes.unsupported(f"{at}.dnsPolicy", spec["dnsPolicy"], _POLICIES)
    _check_dns(spec, f"{at}.dnsConfig", causes)
    for name in ("hostname", "subdomain"):
        if spec.get(name):
            check_form(spec[name], formats.dns_label, f"{at}.{name}", causes)
    if "hostnameOverride" in spec:
        _check_override(spec, f"{at}.hostnameOverride", causes)
    for number, alias in enumerate(spec.get("hostAliases", ())):
        field = f"{at}.hostAliases[{number}]"
        check_ip(alias["ip"], f"{field}.ip", causes)
        for place, name in enumerate(alias.get("hostnames", ())):
            check_form(name, formats.subdomain, f"{field}.hostnames[{place}]", causes)


def _check_host_ports(spec: Object, at: str, causes: FieldErrors) -> None:
    """Check that ports are the same in the container and on the node, whose network both use."""
    for place, container in enumerate(spec.get("containers") or ()):
        for number, port in enumerate(container.get("ports", ())):
            if port.get("hostPort") not in (None, port["containerPort"]):
                text = "must match `containerPort` when `hostNetwork` is true"
                causes.invalid(f"{at}[{place}].ports[{number}].hostPort", port["hostPort"], text)


def _check_dns(spec: Object, at: str, causes: FieldErrors) -> None:
    config = spec.get("dnsConfig")
    if config is None:
        if spec["dnsPolicy"] == "None":
            causes.required(at, "must provide `dnsConfig` when `dnsPolicy` is None")
        return
    servers = config.get("nameservers", [])
    if not servers and spec["dnsPolicy"] == "None":
        text = "must provide at least one DNS nameserver when `dnsPolicy` is None"
        causes.required(f"{at}.nameservers", text)
        return
    if len(servers) > _SERVERS_MAX:
        text = f"must not have more than {_SERVERS_MAX} nameservers"
        causes.invalid(f"{at}.nameservers", servers, text)
    for number, server in enumerate(servers):
        check_ip(server, f"{at}.nameservers[{number}]", causes)
    _check_searches(config.get("searches", []), f"{at}.searches", causes)
    for number, option in enumerate(config.get("options", ())):
        if not option.get("name"):
            causes.required(f"{at}.options[{number}]", "must not be empty")


def _check_searches(searches: list[str], at: str, causes: FieldErrors) -> None:
    """Check the domains in which short names are looked up."""
    if len(searches) > _SEARCHES_MAX:
        causes.invalid(at, searches, f"must not have more than {_SEARCHES_MAX} search paths")
    if len(" ".join(searches)) > _SEARCH_LETTERS_MAX:
        text = (
            f"must not have more than {_SEARCH_LETTERS_MAX} characters (including spaces) in the "
            "search list"
        )
        causes.invalid(at, searches, text)
    for number, search in enumerate(searches):
        if search != ".":
            check_form(search.removesuffix("."), _search_path, f"{at}[{number}]", causes)


def _check_override(spec: Object, field: str, causes: FieldErrors) -> None:
    name = spec["hostnameOverride"]
    if spec.get("setHostnameAsFQDN"):
        causes.forbidden(field, "may not be specified when setHostnameAsFQDN is true")
    if spec.get("hostNetwork"):
        causes.forbidden(field, "may not be specified when hostNetwork is true")
    if len(name) > _HOST_NAME_MAX:
        causes.too_long(field, _HOST_NAME_MAX)
    check_form(name, formats.subdomain, field, causes)
