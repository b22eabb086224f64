"""Kubernetes' libraries for IP addresses and CIDRs: `cidr('10.0.0.0/8').containsIP(self)`."""

from __future__ import annotations

import math
import re
from dataclasses import dataclass
from functools import partial
from ipaddress import IPv4Address, IPv6Address, ip_address
from typing import TYPE_CHECKING, Final

from decube.kube.cel.kubernetes.parsing import declare_string_parsing_functions
from decube.kube.cel.language.costs import (
    TRAVERSAL_FACTOR,
    CallCostEstimate,
    multiply_by_cost_factor,
    string_traversal_cost,
)
from decube.kube.cel.language.declarations import FunctionOverload, MemberOverload
from decube.kube.cel.language.meter import charge_cpu_budget
from decube.kube.cel.language.types import BOOL, INT, STRING, Type
from decube.kube.cel.language.values import NO_SUCH_OVERLOAD, EvaluationError, OpaqueValue
from decube.kube.cel.libraries.conversions import PARSING_STEPS
from decube.kube.field_errors import format_value

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping, Sequence

    from decube.kube.cel.language.costs import CallArgument

IP: Final = Type("opaque", "net.IP")
CIDR: Final = Type("opaque", "net.CIDR")
_PREFIX_LENGTH: Final = re.compile(r"0|[1-9][0-9]{0,8}")
_ADDRESS_BYTES_MAX: Final = 16
_CIDR_ERROR: Final = "network address parse error during conversion from string"
_BROADCAST: Final = IPv4Address("255.255.255.255")


@dataclass(frozen=True, slots=True)
class IpValue(OpaqueValue):
    """An IP address."""

    cel_type = IP
    address: IPv4Address | IPv6Address


@dataclass(frozen=True, slots=True)
class CidrValue(OpaqueValue):
    """An IP address with the length of its network's prefix."""

    cel_type = CIDR
    address: IPv4Address | IPv6Address
    prefix_length: int

    def mask_ip_to_prefix(self, address: IPv4Address | IPv6Address) -> int:
        """Return an IP address as an integer, with the host bits of this CIDR set to zero."""
        host_bits = address.max_prefixlen - self.prefix_length
        return int(address) >> host_bits << host_bits


def _parse_ip_address(text: str) -> IPv4Address | IPv6Address:
    """Parse an address, like `netip.ParseAddr`. Raises `ValueError`."""
    try:
        return ip_address(text)
    except ValueError:
        has_family = "." in text or ":" in text
        problem = "invalid IP address" if has_family else "unable to parse IP"
        raise ValueError(f"ParseAddr({format_value(text)}): {problem}") from None


def _parse_ip_value(text: str) -> IpValue:
    try:
        address = _parse_ip_address(text)
    except ValueError as error:
        problem = f"parse error during conversion from string: {error}"
        raise EvaluationError(f"IP Address {format_value(text)} {problem}") from None
    if "%" in text:
        raise EvaluationError(f"IP address {format_value(text)} with zone value is not allowed")
    if isinstance(address, IPv6Address) and address.ipv4_mapped:
        raise EvaluationError(f"IPv4-mapped IPv6 address {format_value(text)} is not allowed")
    return IpValue(address)


def _parse_cidr_value(text: str) -> CidrValue:
    try:
        cidr = _parse_cidr(text)
    except ValueError as error:
        problem = f"netip.ParsePrefix({format_value(text)}): {error}"
        raise EvaluationError(f"{_CIDR_ERROR}: {_CIDR_ERROR}: {problem}") from None
    if isinstance(cidr.address, IPv6Address) and cidr.address.ipv4_mapped:
        problem = f"IPv4-mapped IPv6 address {format_value(text)} is not allowed"
        raise EvaluationError(f"{_CIDR_ERROR}: {problem}")
    return cidr


def _parse_cidr(text: str) -> CidrValue:
    """Parse a CIDR, like `netip.ParsePrefix`. Raises `ValueError`."""
    address_text, slash, length = text.rpartition("/")
    if not slash:
        raise ValueError("no '/'")
    address = _parse_ip_address(address_text)
    if "%" in address_text:
        raise ValueError("IPv6 zones cannot be present in a prefix")
    if not _PREFIX_LENGTH.fullmatch(length):
        raise ValueError(f"bad bits after slash: {format_value(length)}")
    if int(length) > address.max_prefixlen:
        raise ValueError("prefix length out of range")
    return CidrValue(address, int(length))


def _format_ip(value: IpValue | CidrValue) -> str:
    charge_cpu_budget(PARSING_STEPS)
    return str(value.address)


def _is_link_local_multicast(address: IPv4Address | IPv6Address) -> bool:
    packed = address.packed
    if isinstance(address, IPv4Address):
        return packed.startswith(b"\xe0\0\0")
    return (packed[0], packed[1] & 0x0F) == (0xFF, 0x02)


def _is_global_unicast(address: IPv4Address | IPv6Address) -> bool:
    is_special = address.is_unspecified or address.is_loopback or address.is_link_local
    return not (is_special or address.is_multicast or address == _BROADCAST)


def _cidr_contains_ip(cidr: CidrValue, operand: IpValue | CidrValue | str) -> bool:
    charge_cpu_budget(2 * PARSING_STEPS)
    try:
        address = (_parse_ip_value(operand) if isinstance(operand, str) else operand).address
    except EvaluationError:
        raise EvaluationError(NO_SUCH_OVERLOAD) from None
    is_same_family = address.version == cidr.address.version
    return is_same_family and cidr.mask_ip_to_prefix(address) == cidr.mask_ip_to_prefix(
        cidr.address
    )


def _cidr_contains_cidr(cidr: CidrValue, operand: CidrValue | str) -> bool:
    other = _parse_cidr_value(operand) if isinstance(operand, str) else operand
    return _cidr_contains_ip(cidr, other) and cidr.prefix_length <= other.prefix_length


def _mask_cidr_host_bits(cidr: CidrValue) -> CidrValue:
    return CidrValue(type(cidr.address)(cidr.mask_ip_to_prefix(cidr.address)), cidr.prefix_length)


def _declare_cidr_contains_overloads(
    function: str, test: Callable[..., bool], operand: Type
) -> Iterator[FunctionOverload]:
    def prefix_comparison_cost(prefix_bytes: int) -> int:
        masking_cost = string_traversal_cost(prefix_bytes) + 1 if operand == CIDR else 0
        return string_traversal_cost(2 * prefix_bytes) + masking_cost

    def cost(cidr: CidrValue, other: object) -> int:
        parsing_cost = string_traversal_cost(len(other)) if isinstance(other, str) else 0
        return prefix_comparison_cost(math.ceil(cidr.prefix_length / 8)) + parsing_cost

    def estimate(is_text: int, operands: Sequence[CallArgument]) -> CallCostEstimate:
        parsing_cost = is_text * string_traversal_cost(operands[1].size.max)
        return CallCostEstimate(prefix_comparison_cost(_ADDRESS_BYTES_MAX) + parsing_cost)

    for other in (STRING, operand):
        yield MemberOverload(
            function,
            [CIDR, other],
            BOOL,
            test,
            cost=cost,
            estimate=partial(estimate, other == STRING),
            is_always_charged=True,
        )


def _declare_ip_predicate(
    function: str, test: Callable[[IPv4Address | IPv6Address], bool]
) -> FunctionOverload:
    return MemberOverload(function, [IP], BOOL, lambda ip: test(ip.address))


_ADDRESS_TESTS: Final[Mapping[str, Callable[[IPv4Address | IPv6Address], bool]]] = {
    "isUnspecified": lambda address: address.is_unspecified,
    "isLoopback": lambda address: address.is_loopback,
    "isLinkLocalMulticast": _is_link_local_multicast,
    "isLinkLocalUnicast": lambda address: address.is_link_local,
    "isGlobalUnicast": _is_global_unicast,
}
OVERLOADS: Final = (
    *declare_string_parsing_functions("ip", "isIP", IP, _parse_ip_value),
    *declare_string_parsing_functions("cidr", "isCIDR", CIDR, _parse_cidr_value),
    FunctionOverload(
        "ip.isCanonical",
        [STRING],
        BOOL,
        lambda text: _format_ip(_parse_ip_value(text)) == text,
        cost=lambda text: multiply_by_cost_factor(len(text), 2 * TRAVERSAL_FACTOR),
        estimate=lambda operands: CallCostEstimate(
            multiply_by_cost_factor(operands[0].size.max, 2 * TRAVERSAL_FACTOR)
        ),
    ),
    FunctionOverload("string", [IP], STRING, _format_ip),
    FunctionOverload(
        "string", [CIDR], STRING, lambda cidr: f"{_format_ip(cidr)}/{cidr.prefix_length}"
    ),
    MemberOverload("family", [IP], INT, lambda ip: ip.address.version),
    *(_declare_ip_predicate(function, test) for function, test in _ADDRESS_TESTS.items()),
    MemberOverload("ip", [CIDR], IP, lambda cidr: IpValue(cidr.address)),
    MemberOverload("prefixLength", [CIDR], INT, lambda cidr: cidr.prefix_length),
    MemberOverload("masked", [CIDR], CIDR, _mask_cidr_host_bits),
    *_declare_cidr_contains_overloads("containsIP", _cidr_contains_ip, IP),
    *_declare_cidr_contains_overloads("containsCIDR", _cidr_contains_cidr, CIDR),
)
