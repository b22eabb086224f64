"""The strategy of Endpoints, the predecessor of EndpointSlices."""

from __future__ import annotations

import ipaddress
from typing import TYPE_CHECKING, Any, Final, Literal

from decube.kube.api import Endpoints
from decube.kube.protocols import PROTOCOLS
from decube.kube.validation import formats
from decube.kube.validation.values import (
    is_valid_ipv4,
    validate_enum,
    validate_ip,
    validate_port,
    validate_string_format,
)
from decube.kube.validation.warnings.fields import non_canonical_ipv6_warnings
from decube.registry.strategies.base import StatuslessStrategy

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from decube.kube.api import EndpointAddress
    from decube.kube.field_errors import FieldErrorList

_ADDRESS_FIELDS: Final[tuple[Literal["addresses", "notReadyAddresses"], ...]] = (
    "addresses",
    "notReadyAddresses",
)
_SPECIAL_IPV4_PREFIXES: Final = ("0.", "127.", "169.254.", "224.0.0.")
_LINK_LOCAL_MULTICAST: Final = (
    ipaddress.ip_network("224.0.0.0/24"),
    ipaddress.ip_network("ff02::/16"),
)


class EndpointsStrategy(StatuslessStrategy[Endpoints]):
    """The strategy of Endpoints."""

    def set_defaults(self, endpoints: Endpoints) -> None:
        """Default the protocol of each port to TCP."""
        for subset in endpoints.get("subsets", ()):
            for port in subset.get("ports", ()):
                port.setdefault("protocol", "TCP")

    def validate(self, endpoints: Endpoints, errors: FieldErrorList) -> None:
        """Validate the addresses and ports of each subset."""
        for index, subset in enumerate(endpoints.get("subsets", ())):
            subset_path = f"subsets[{index}]"
            if not any(subset.get(name) for name in _ADDRESS_FIELDS):
                errors.required(subset_path, "must specify `addresses` or `notReadyAddresses`")
            for name in _ADDRESS_FIELDS:
                for position, address in enumerate(subset.get(name, ())):
                    _validate_endpoint_address(address, f"{subset_path}.{name}[{position}]", errors)
            ports = subset.get("ports", ())
            for position, port in enumerate(ports):
                _validate_endpoint_port(
                    port, f"{subset_path}.ports[{position}]", errors, needs_name=len(ports) > 1
                )

    def warnings(self, endpoints: Endpoints) -> Iterator[str]:
        """Warn about IPv6 addresses that are not canonical."""
        for index, subset in enumerate(endpoints.get("subsets", ())):
            for name in _ADDRESS_FIELDS:
                for position, address in enumerate(subset.get(name, ())):
                    yield from non_canonical_ipv6_warnings(
                        address["ip"], f"subsets[{index}].{name}[{position}].ip"
                    )


def _validate_endpoint_address(address: EndpointAddress, path: str, errors: FieldErrorList) -> None:
    validate_ip(address["ip"], f"{path}.ip", errors)
    validate_endpoint_ip(address["ip"], f"{path}.ip", errors)
    if address.get("hostname"):
        validate_string_format(
            address["hostname"], formats.dns_label_error, f"{path}.hostname", errors
        )
    if "nodeName" in address:
        validate_string_format(address["nodeName"], formats.subdomain, f"{path}.nodeName", errors)


def validate_endpoint_ip(address: str, path: str, errors: FieldErrorList) -> None:
    """Reject unspecified, loopback and link-local addresses, like `ValidateEndpointIP`."""
    if is_valid_ipv4(address) and not address.startswith(_SPECIAL_IPV4_PREFIXES):
        return
    try:
        ip = ipaddress.ip_address(address)
    except ValueError:
        errors.invalid(path, address, "must be a valid IP address")
        return
    if ip.is_unspecified:
        errors.invalid(path, address, f"may not be unspecified ({address})")
    if ip.is_loopback:
        detail = "may not be in the loopback range (127.0.0.0/8, ::1/128)"
        errors.invalid(path, address, detail)
    if ip.is_link_local:
        detail = "may not be in the link-local range (169.254.0.0/16, fe80::/10)"
        errors.invalid(path, address, detail)
    if any(ip in network for network in _LINK_LOCAL_MULTICAST):
        detail = "may not be in the link-local multicast range (224.0.0.0/24, ff02::/10)"
        errors.invalid(path, address, detail)


def _validate_endpoint_port(
    port: Mapping[str, Any], path: str, errors: FieldErrorList, *, needs_name: bool
) -> None:
    if port.get("name"):
        validate_string_format(port["name"], formats.dns_label_error, f"{path}.name", errors)
    elif needs_name:
        errors.required(f"{path}.name")
    validate_port(port["port"], f"{path}.port", errors)
    validate_enum(port["protocol"], PROTOCOLS, f"{path}.protocol", errors)
    if "appProtocol" in port:
        field_path = f"{path}.appProtocol"
        validate_string_format(
            port["appProtocol"], formats.qualified_name_error, field_path, errors
        )
