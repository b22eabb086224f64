"""EndpointSlices: the addresses of a Service, in parts that change one by one."""

from __future__ import annotations

import ipaddress
from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.model.field_errors import IMMUTABLE
from decube.parts.orchestrator.model.protocols import PROTOCOLS
from decube.parts.orchestrator.registry.strategies.base import Strategy
from decube.parts.orchestrator.registry.strategies.core.endpoints import check_endpoint_ip
from decube.parts.orchestrator.validation import formats
from decube.parts.orchestrator.validation.metadata import check_labels
from decube.parts.orchestrator.validation.values import check_choice, check_form, check_ip

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.field_errors import FieldErrors
    from decube.parts.orchestrator.model.metadata import Object

_FAMILIES: Final = {"IPv4": 4, "IPv6": 6}
_TYPES: Final = frozenset({*_FAMILIES, "FQDN"})
_ENDPOINTS_MAX: Final = 1000
_ADDRESSES_MAX: Final = 100
_PORTS_MAX: Final = 20_000


class EndpointSlices(Strategy):
    """The rules of EndpointSlices."""

    def set_defaults(self, item: Object) -> None:
        """Set the defaults."""
        for port in item["ports"] or ():
            port.setdefault("name", "")
            port.setdefault("protocol", "TCP")

    def validate(self, item: Object, causes: FieldErrors) -> None:
        """Check the addresses and ports."""
        _check_ports(item, causes)
        _check_endpoints(item, causes)

    def validate_update(self, item: Object, before: Object, causes: FieldErrors) -> None:
        """Check what has changed, and that the kind of the addresses stays."""
        _check_ports(item, causes)
        if item["endpoints"] != before["endpoints"]:
            _check_endpoints(item, causes)
        if item["addressType"] != before["addressType"]:
            causes.invalid("addressType", item["addressType"], IMMUTABLE)


def _check_endpoints(item: Object, causes: FieldErrors) -> None:
    endpoints = item["endpoints"] or []
    if len(endpoints) > _ENDPOINTS_MAX:
        causes.too_many("endpoints", len(endpoints), _ENDPOINTS_MAX)
        return
    for number, endpoint in enumerate(endpoints):
        _check_endpoint(endpoint, item["addressType"], f"endpoints[{number}]", causes)


def _check_ports(item: Object, causes: FieldErrors) -> None:
    """Check the type of the addresses, and the ports."""
    check_choice(item["addressType"], _TYPES, "addressType", causes)
    ports = item["ports"] or []
    if len(ports) > _PORTS_MAX:
        causes.too_many("ports", len(ports), _PORTS_MAX)
        return
    names: set[str] = set()
    for number, port in enumerate(ports):
        field = f"ports[{number}]"
        if port["name"]:
            check_form(port["name"], formats.dns_label, f"{field}.name", causes)
        if port["name"] in names:
            causes.duplicate(f"{field}.name", port["name"])
        names.add(port["name"])
        check_choice(port["protocol"], PROTOCOLS, f"{field}.protocol", causes)
        if "appProtocol" in port:
            check_form(port["appProtocol"], formats.qualified_name, f"{field}.appProtocol", causes)


def _check_endpoint(endpoint: Object, address_type: str, at: str, causes: FieldErrors) -> None:
    addresses = endpoint["addresses"] or []
    if not addresses:
        causes.required(f"{at}.addresses", "must contain at least 1 address")
    if len(addresses) > _ADDRESSES_MAX:
        causes.too_many(f"{at}.addresses", len(addresses), _ADDRESSES_MAX)
    for number, address in enumerate(addresses):
        _check_address(address, address_type, f"{at}.addresses", number, causes)
    if "nodeName" in endpoint:
        check_form(endpoint["nodeName"], formats.subdomain, f"{at}.nodeName", causes)
    if "hostname" in endpoint:
        check_form(endpoint["hostname"], formats.dns_label, f"{at}.hostname", causes)
    check_labels(endpoint.get("deprecatedTopology"), f"{at}.deprecatedTopology", causes)


def _check_address(
    address: str, address_type: str, at: str, number: int, causes: FieldErrors
) -> None:
    """Check an address. Those of other types are names."""
    version, field = _FAMILIES.get(address_type), f"{at}[{number}]"
    if version is None:
        if address_type == "FQDN":
            check_form(address, formats.subdomain, field, causes)
        return
    before = len(causes)
    check_ip(address, field, causes)
    if len(causes) == before:
        if ipaddress.ip_address(address).version != version:
            causes.invalid(at, address, f"must be an {address_type} address")
        check_endpoint_ip(address, field, causes)
