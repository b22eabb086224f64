"""The group `discovery.k8s.io`: EndpointSlices."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, cast

from decube.kit.net.ip_families import IP_FAMILIES, ip_family_of
from decube.kube.api import EndpointSlice
from decube.kube.field_errors import IMMUTABLE, FieldErrorList
from decube.kube.metadata import Object, labels_of
from decube.kube.protocols import PROTOCOLS
from decube.kube.validation import formats
from decube.kube.validation.values import (
    enumerate_with_duplicate_flag,
    validate_enum,
    validate_ip,
    validate_string_format,
)
from decube.registry.strategies.base import Strategy
from decube.registry.strategies.core.endpoints import validate_endpoint_ip

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.kube.api import Endpoint

_ADDRESS_TYPES: Final = frozenset({*IP_FAMILIES, "FQDN"})
_ENDPOINTS_MAX: Final = 1000
_ADDRESSES_MAX: Final = 100
_PORTS_MAX: Final = 20_000


class EndpointSliceStrategy(Strategy[EndpointSlice]):
    """The strategy of EndpointSlices."""

    def set_defaults(self, endpoint_slice: EndpointSlice) -> None:
        """Default the name and protocol of each port."""
        for port in endpoint_slice["ports"] or ():
            port.setdefault("name", "")
            port.setdefault("protocol", "TCP")

    def prepare_for_create(self, endpoint_slice: EndpointSlice) -> None:
        """Drop each endpoint's `deprecatedTopology`, which is read-only in the `v1` API."""
        for endpoint in endpoint_slice["endpoints"] or ():
            endpoint.pop("deprecatedTopology", None)

    def prepare_for_update(self, endpoint_slice: EndpointSlice, old: EndpointSlice) -> None:
        """Drop `deprecatedTopology` if endpoints changed; bump `generation` if labels changed."""
        if endpoint_slice["endpoints"] != old["endpoints"]:
            self.prepare_for_create(endpoint_slice)
        if labels_of(endpoint_slice) != labels_of(old):
            endpoint_slice["metadata"]["generation"] = old["metadata"].get("generation", 0) + 1

    def warnings_on_create(self, endpoint_slice: EndpointSlice) -> Iterator[str]:
        """Warn that `addressType: FQDN` is deprecated."""
        if endpoint_slice["addressType"] == "FQDN":
            yield "spec.addressType: FQDN endpoints are deprecated"

    def validate(self, endpoint_slice: EndpointSlice, errors: FieldErrorList) -> None:
        """Validate `addressType`, the ports and the endpoints."""
        _validate_address_type_and_ports(endpoint_slice, errors)
        _validate_endpoints(endpoint_slice, errors)

    def validate_update(
        self, endpoint_slice: EndpointSlice, old: EndpointSlice, errors: FieldErrorList
    ) -> None:
        """Validate the ports, changed endpoints, and that `addressType` is unchanged."""
        _validate_address_type_and_ports(endpoint_slice, errors)
        if endpoint_slice["endpoints"] != old["endpoints"]:
            _validate_endpoints(endpoint_slice, errors)
        if endpoint_slice["addressType"] != old["addressType"]:
            errors.invalid("addressType", endpoint_slice["addressType"], IMMUTABLE)


def _validate_endpoints(endpoint_slice: EndpointSlice, errors: FieldErrorList) -> None:
    endpoints = endpoint_slice["endpoints"] or []
    if len(endpoints) > _ENDPOINTS_MAX:
        errors.too_many("endpoints", len(endpoints), _ENDPOINTS_MAX)
        return
    for index, endpoint in enumerate(endpoints):
        _validate_endpoint(endpoint, endpoint_slice["addressType"], f"endpoints[{index}]", errors)


def _validate_address_type_and_ports(endpoint_slice: EndpointSlice, errors: FieldErrorList) -> None:

    validate_enum(endpoint_slice["addressType"], _ADDRESS_TYPES, "addressType", errors)
    ports = endpoint_slice["ports"] or []
    if len(ports) > _PORTS_MAX:
        errors.too_many("ports", len(ports), _PORTS_MAX)
        return
    names: set[str] = set()
    for index, port in enumerate(ports):
        path = f"ports[{index}]"
        if port["name"]:
            validate_string_format(port["name"], formats.dns_label_error, f"{path}.name", errors)
        if port["name"] in names:
            errors.duplicate(f"{path}.name", port["name"])
        names.add(port["name"])
        validate_enum(port["protocol"], PROTOCOLS, f"{path}.protocol", errors)
        if "appProtocol" in port:
            validate_string_format(
                port["appProtocol"], formats.qualified_name_error, f"{path}.appProtocol", errors
            )


def _validate_endpoint(
    endpoint: Endpoint, address_type: str, path: str, errors: FieldErrorList
) -> None:
    addresses = endpoint["addresses"] or []
    if not addresses:
        errors.required(f"{path}.addresses", "must contain at least 1 address")
    if len(addresses) > _ADDRESSES_MAX:
        errors.too_many(f"{path}.addresses", len(addresses), _ADDRESSES_MAX)
    for index, address in enumerate(addresses):
        _validate_address(address, address_type, f"{path}.addresses", index, errors)
    if "nodeName" in endpoint:
        validate_string_format(endpoint["nodeName"], formats.subdomain, f"{path}.nodeName", errors)
    if "hostname" in endpoint:
        validate_string_format(
            endpoint["hostname"], formats.dns_label_error, f"{path}.hostname", errors
        )
    hints = cast("Object", endpoint.get("hints", {}))
    for field, check in (("forZones", formats.label_value), ("forNodes", formats.subdomain)):
        names = [hint["name"] for hint in hints.get(field, ())]
        for index, name, is_repeated in enumerate_with_duplicate_flag(names):
            name_path = f"{path}.hints.{field}[{index}].name"
            validate_string_format(name, check, name_path, errors)
            if is_repeated:
                errors.duplicate(name_path, name)


def _validate_address(
    address: str, address_type: str, path: str, index: int, errors: FieldErrorList
) -> None:
    """Validate one address of an endpoint as IPv4, IPv6 or FQDN, according to `address_type`."""
    field_path = f"{path}[{index}]"
    if address_type not in IP_FAMILIES:
        if address_type == "FQDN":
            validate_string_format(address, formats.subdomain, field_path, errors)
        return
    error_count = len(errors)
    validate_ip(address, field_path, errors)
    if len(errors) == error_count:
        if ip_family_of(address) != address_type:
            errors.invalid(path, address, f"must be an {address_type} address")
        validate_endpoint_ip(address, field_path, errors)
