"""Validation of the addresses that load balancers report for Services and Ingresses."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from decube.kube.validation import formats
from decube.kube.validation.values import ip_address_error, validate_ip, validate_string_format

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.kube.field_errors import FieldErrorList

_IP_MODES: Final = ("Proxy", "VIP")


def validate_load_balancer_ingress(
    ingress: Mapping[str, Any], path: str, errors: FieldErrorList
) -> None:
    """Validate an entry of `status.loadBalancer.ingress`, like `ValidateLoadBalancerStatus`."""
    if "ip" in ingress:
        validate_ip(ingress["ip"], f"{path}.ip", errors)
        if ingress.get("ipMode", "VIP") not in _IP_MODES:
            errors.unsupported(f"{path}.ipMode", ingress["ipMode"], _IP_MODES)
    elif "ipMode" in ingress:
        errors.forbidden(f"{path}.ipMode", "may not be specified when `ip` is not set")
    if hostname := ingress.get("hostname"):
        validate_string_format(hostname, formats.subdomain, f"{path}.hostname", errors)
        if not ip_address_error(hostname):
            errors.invalid(f"{path}.hostname", hostname, "must be a DNS name, not an IP address")
