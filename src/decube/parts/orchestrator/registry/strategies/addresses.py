"""The addresses of Services, and the ranges that they are from."""

from __future__ import annotations

import ipaddress
from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.model.api import IPAddress, ServiceCIDR
from decube.parts.orchestrator.model.field_errors import IMMUTABLE
from decube.parts.orchestrator.registry.strategies.base import StatuslessStrategy, Strategy
from decube.parts.orchestrator.validation import formats
from decube.parts.orchestrator.validation.values import ip_error, validate_cidr, validate_format

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.parts.orchestrator.model.field_errors import FieldErrors

_PARENT_REF: Final = "spec.parentRef"
_CIDRS: Final = "spec.cidrs"
_CIDRS_MAX: Final = 2


def _ip_address_name_error(name: str) -> str:
    """Return the error message for an IPAddress's name, which must be a canonical IP address."""
    if problem := ip_error(name):
        return problem
    canonical_form = str(ipaddress.ip_address(name))
    return "" if canonical_form == name else f'must be in canonical form ("{canonical_form}")'


class IPAddressStrategy(StatuslessStrategy[IPAddress]):
    """The strategy of IPAddresses, which record the owner of an allocated address."""

    validate_name: Callable[[str], str] = staticmethod(_ip_address_name_error)

    def validate(self, address: IPAddress, errors: FieldErrors) -> None:
        """Validate `spec.parentRef`. An empty group is the core group."""
        parent = address["spec"].get("parentRef")
        if parent is None:
            errors.required(_PARENT_REF)
            return
        if parent.get("group"):
            validate_format(parent["group"], formats.subdomain, f"{_PARENT_REF}.group", errors)
        for name in ("resource", "name", "namespace"):
            if parent.get(name):
                validate_format(parent[name], formats.path_segment, f"{_PARENT_REF}.{name}", errors)
            elif name != "namespace":
                errors.required(f"{_PARENT_REF}.{name}")

    def validate_transition(self, address: IPAddress, old: IPAddress, errors: FieldErrors) -> None:
        """Validate that `spec.parentRef` is unchanged."""
        parent = address["spec"].get("parentRef")
        if parent != old["spec"].get("parentRef"):
            errors.invalid(_PARENT_REF, parent, IMMUTABLE)


class ServiceCIDRStrategy(Strategy[ServiceCIDR]):
    """The strategy of ServiceCIDRs, the ranges from which cluster IPs are allocated."""

    has_generation = False

    def validate(self, service_cidr: ServiceCIDR, errors: FieldErrors) -> None:
        """Validate that `spec.cidrs` has one or two valid CIDRs, at most one per IP family."""
        cidrs = service_cidr["spec"].get("cidrs") or []
        if not cidrs:
            errors.required(_CIDRS, "at least one CIDR required")
        elif len(cidrs) > _CIDRS_MAX:
            errors.invalid(_CIDRS, service_cidr["spec"], f"may only hold up to {_CIDRS_MAX} values")
        else:
            for index, cidr in enumerate(cidrs):
                validate_cidr(cidr, f"{_CIDRS}[{index}]", errors)
            if len({":" in cidr for cidr in cidrs}) < len(cidrs):
                detail = (
                    "may specify no more than one IP for each IP family, i.e 192.168.0.0/24 and "
                )
                errors.invalid(_CIDRS, cidrs, f"{detail}2001:db8::/64")

    def validate_transition(
        self, service_cidr: ServiceCIDR, old: ServiceCIDR, errors: FieldErrors
    ) -> None:
        """Validate that the existing CIDRs are unchanged. A second one may be added."""
        cidrs, old_cidrs = (
            service_cidr["spec"].get("cidrs") or [],
            old["spec"].get("cidrs") or [],
        )
        if len(cidrs) < len(old_cidrs):
            errors.invalid(_CIDRS, cidrs, IMMUTABLE)
        for index, (cidr, old_cidr) in enumerate(zip(cidrs, old_cidrs, strict=False)):
            if cidr != old_cidr:
                errors.invalid(f"{_CIDRS}[{index}]", cidr, IMMUTABLE)
