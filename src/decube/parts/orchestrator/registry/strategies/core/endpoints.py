"""Endpoints: the addresses of a Service in the older of two forms."""

from __future__ import annotations

import ipaddress
from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.model.protocols import PROTOCOLS
from decube.parts.orchestrator.registry.strategies.base import Data
from decube.parts.orchestrator.validation import formats
from decube.parts.orchestrator.validation.values import (
    check_choice,
    check_form,
    check_ip,
    check_port,
)

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.field_errors import FieldErrors
    from decube.parts.orchestrator.model.metadata import Object

_LISTS: Final = ("addresses", "notReadyAddresses")
_MULTICAST: Final = (ipaddress.ip_network("224.0.0.0/24"), ipaddress.ip_network("ff02::/16"))


class Endpoints(Data):
    """The rules of Endpoints."""

    def set_defaults(self, item: Object) -> None:
        """Set the defaults."""
        for subset in item.get("subsets", ()):
            for port in subset.get("ports", ()):
                port.setdefault("protocol", "TCP")

    def validate(self, item: Object, causes: FieldErrors) -> None:
        """Check the addresses and ports."""
        for number, subset in enumerate(item.get("subsets", ())):
            field = f"subsets[{number}]"
            if not any(subset.get(name) for name in _LISTS):
                causes.required(field, "must specify `addresses` or `notReadyAddresses`")
            for name in _LISTS:
                for place, address in enumerate(subset.get(name, ())):
                    _check_address(address, f"{field}.{name}[{place}]", causes)
            ports = subset.get("ports", ())
            for place, port in enumerate(ports):
                _check_port(port, f"{field}.ports[{place}]", causes, needs_name=len(ports) > 1)


def _check_address(address: Object, at: str, causes: FieldErrors) -> None:
    check_ip(address["ip"], f"{at}.ip", causes)
    check_endpoint_ip(address["ip"], f"{at}.ip", causes)
    if address.get("hostname"):
        check_form(address["hostname"], formats.dns_label, f"{at}.hostname", causes)
    if "nodeName" in address:
        check_form(address["nodeName"], formats.subdomain, f"{at}.nodeName", causes)


def check_endpoint_ip(text: str, field: str, causes: FieldErrors) -> None:
    """Check that an address belongs to one machine, and not to every machine itself."""
    try:
        found = ipaddress.ip_address(text)
    except ValueError:
        causes.invalid(field, text, "must be a valid IP address")
        return
    if found.is_unspecified:
        causes.invalid(field, text, f"may not be unspecified ({text})")
    if found.is_loopback:
        fault = "may not be in the loopback range (127.0.0.0/8, ::1/128)"
        causes.invalid(field, text, fault)
    if found.is_link_local:
        fault = "may not be in the link-local range (169.254.0.0/16, fe80::/10)"
        causes.invalid(field, text, fault)
    if any(found in network for network in _MULTICAST):
        fault = "may not be in the link-local multicast range (224.0.0.0/24, ff02::/10)"
        causes.invalid(field, text, fault)


def _check_port(port: Object, at: str, causes: FieldErrors, *, needs_name: bool) -> None:
    if port.get("name"):
        check_form(port["name"], formats.dns_label, f"{at}.name", causes)
    elif needs_name:
        causes.required(f"{at}.name")
    check_port(port["port"], f"{at}.port", causes)
    check_choice(port["protocol"], PROTOCOLS, f"{at}.protocol", causes)
