"""The addresses of Services, and the ranges that they are from."""

from __future__ import annotations

import ipaddress
from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.model.field_errors import IMMUTABLE
from decube.parts.orchestrator.registry.strategies.base import Data, Strategy
from decube.parts.orchestrator.validation import formats
from decube.parts.orchestrator.validation.values import check_cidr, check_form, ip_fault

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.parts.orchestrator.model.field_errors import FieldErrors
    from decube.parts.orchestrator.model.metadata import Object

_PARENT: Final = "spec.parentRef"
_RANGES: Final = "spec.cidrs"
_RANGES_MAX: Final = 2


def _name_fault(text: str) -> str:
    """Return what is wrong with the name of an IPAddress, which is the address itself."""
    if fault := ip_fault(text):
        return fault
    usual = str(ipaddress.ip_address(text))
    return "" if usual == text else f'must be in canonical form ("{usual}")'


class IPAddresses(Data):
    """An address that belongs to another object."""

    validate_name: Callable[[str], str] = staticmethod(_name_fault)

    def validate(self, item: Object, causes: FieldErrors) -> None:
        """Check what the address belongs to. The core group has no name."""
        parent = item["spec"].get("parentRef")
        if parent is None:
            causes.required(_PARENT)
            return
        if parent.get("group"):
            check_form(parent["group"], formats.subdomain, f"{_PARENT}.group", causes)
        for name in ("resource", "name", "namespace"):
            if parent.get(name):
                check_form(parent[name], formats.path_segment, f"{_PARENT}.{name}", causes)
            elif name != "namespace":
                causes.required(f"{_PARENT}.{name}")

    def validate_transition(self, item: Object, before: Object, causes: FieldErrors) -> None:
        """Check that the address still belongs to the same object."""
        parent = item["spec"].get("parentRef")
        if parent != before["spec"].get("parentRef"):
            causes.invalid(_PARENT, parent, IMMUTABLE)


class ServiceCIDRs(Strategy):
    """Ranges of addresses, at most one for each version of the protocol."""

    has_generation = False

    def validate(self, item: Object, causes: FieldErrors) -> None:
        """Check the ranges."""
        ranges = item["spec"].get("cidrs") or []
        if not ranges:
            causes.required(_RANGES, "at least one CIDR required")
        elif len(ranges) > _RANGES_MAX:
            causes.invalid(_RANGES, item["spec"], f"may only hold up to {_RANGES_MAX} values")
        else:
            for number, text in enumerate(ranges):
                check_cidr(text, f"{_RANGES}[{number}]", causes)
            if len({":" in text for text in ranges}) < len(ranges):
                text = "may specify no more than one IP for each IP family, i.e 192.168.0.0/24 and "
                causes.invalid(_RANGES, ranges, f"{text}2001:db8::/64")

    def validate_transition(self, item: Object, before: Object, causes: FieldErrors) -> None:
        """Check that the ranges stay. The second one can be added later."""
        ranges, old = item["spec"].get("cidrs") or [], before["spec"].get("cidrs") or []
        if len(ranges) < len(old):
            causes.invalid(_RANGES, ranges, IMMUTABLE)
        for number, (text, kept) in enumerate(zip(ranges, old, strict=False)):
            if text != kept:
                causes.invalid(f"{_RANGES}[{number}]", text, IMMUTABLE)
