"""Kubernetes' library for quantities: `quantity('1Gi').isGreaterThan(quantity('1G'))`."""

from __future__ import annotations

import math
import re
from dataclasses import dataclass, field
from functools import partial
from typing import Final

from decube.kube.cel.kubernetes.parsing import (
    declare_comparison_functions,
    declare_string_parsing_functions,
)
from decube.kube.cel.language.declarations import FunctionOverload, MemberOverload
from decube.kube.cel.language.types import BOOL, DOUBLE, INT, struct_type
from decube.kube.cel.language.values import INT_MAX, INT_MIN, EvaluationError, OpaqueValue
from decube.kube.quantities import parse_quantity

QUANTITY: Final = struct_type("kubernetes.Quantity")
_NANO: Final = 10**9
_LENGTH_MAX: Final = 1000
_PARTS: Final = re.compile(r"([+-]?)(0*+)([0-9]*+)(\.[0-9]*+)?([eEinumkKMGTP]*+[+-]?[0-9]*+)")
_DECIMAL_DIGITS_MAX: Final = 18
_BINARY_DIGITS_MAX: Final = 14
_SCALE_MIN: Final = -9


@dataclass(frozen=True, slots=True)
class QuantityValue(OpaqueValue):
    """A `resource.Quantity` as a CEL value, stored in billionths of its unit.

    `scale` is the decimal exponent that Go stores (-1 for `1.0`), or None where Go uses arbitrary
    precision. As in Go, `isInteger()` requires a scale of 0 or more, so it is false for `1.0`.
    """

    cel_type = QUANTITY
    nano: int
    scale: int | None = field(default=0, compare=False)


def parse_quantity_value(text: str) -> QuantityValue:
    """Parse a quantity, like `resource.ParseQuantity`. As there, a bare suffix (`Gi`) means 0."""
    match = _PARTS.fullmatch(text) if 0 < len(text) <= _LENGTH_MAX else None
    sign, _, whole, fraction, suffix = match.groups("") if match else ("", "", "", "", "?")
    try:
        nano = parse_quantity(f"{sign}{whole or 0}{fraction}{suffix}").nano
    except ValueError as error:
        raise EvaluationError(
            "unable to parse quantity's suffix" if match else str(error)
        ) from None
    digit_count, fraction_count = len(whole) or 1, len(fraction[1:])
    if suffix.endswith("i"):
        is_short = digit_count + 3 * (1 + "KMGTPE".index(suffix[0])) <= _BINARY_DIGITS_MAX
        return QuantityValue(nano, 0 if is_short and not fraction_count else None)
    exponent = int(suffix[1:]) if suffix[1:] else len(str(parse_quantity(f"1{suffix}").nano)) - 10
    scale = exponent - fraction_count
    is_short = digit_count + fraction_count <= _DECIMAL_DIGITS_MAX and scale >= _SCALE_MIN
    return QuantityValue(nano, scale if is_short else None)


def _is_integer_quantity(quantity: QuantityValue) -> bool:
    is_whole = quantity.scale is not None and quantity.scale >= 0
    return is_whole and INT_MIN <= quantity.nano // _NANO <= INT_MAX


def _quantity_to_integer(quantity: QuantityValue) -> int:
    if not _is_integer_quantity(quantity):
        raise EvaluationError("cannot convert value to integer")
    return quantity.nano // _NANO


def _quantity_to_double(quantity: QuantityValue) -> float:
    scale = _SCALE_MIN if quantity.scale is None else quantity.scale
    try:
        return float(quantity.nano // 10 ** (scale - _SCALE_MIN) * 10.0**scale)
    except OverflowError:
        return _quantity_sign(quantity) * math.inf


def _quantity_sign(quantity: QuantityValue) -> int:
    return (quantity.nano > 0) - (quantity.nano < 0)


def _add_or_subtract_quantities(
    sign: int, left: QuantityValue, operand: QuantityValue | int
) -> QuantityValue:
    right = QuantityValue(operand * _NANO) if isinstance(operand, int) else operand
    nano = left.nano + sign * right.nano
    if left.scale is None or right.scale is None:
        return QuantityValue(nano, None)
    scale = min((term.scale or 0 for term in (left, right) if term.nano), default=left.scale)
    return QuantityValue(nano, scale)


OVERLOADS: Final = (
    *declare_string_parsing_functions("quantity", "isQuantity", QUANTITY, parse_quantity_value),
    *declare_comparison_functions(QUANTITY, lambda quantity: quantity.nano),
    FunctionOverload("sign", [QUANTITY], INT, _quantity_sign),
    MemberOverload("isInteger", [QUANTITY], BOOL, _is_integer_quantity),
    MemberOverload("asInteger", [QUANTITY], INT, _quantity_to_integer),
    MemberOverload("asApproximateFloat", [QUANTITY], DOUBLE, _quantity_to_double),
    *(
        MemberOverload(
            function, [QUANTITY, operand], QUANTITY, partial(_add_or_subtract_quantities, sign)
        )
        for function, sign in (("add", 1), ("sub", -1))
        for operand in (QUANTITY, INT)
    ),
)
SIGN_AS_MEMBER: Final = MemberOverload("sign", [QUANTITY], INT, _quantity_sign)
"""Kubernetes documents `quantity.sign()`, but only has `sign(quantity)`."""
