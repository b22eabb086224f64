"""The conversions between numbers, strings, bytes and booleans, such as `int('1')`."""

from __future__ import annotations

import math
import re
from decimal import Decimal
from typing import TYPE_CHECKING, Final

from decube.kit.text import GO_TRUE_SPELLINGS
from decube.kube.cel.language.costs import (
    UNBOUNDED,
    CallCostEstimate,
    SizeRange,
    runtime_string_traversal_cost,
    string_traversal_cost,
)
from decube.kube.cel.language.declarations import FunctionOverload
from decube.kube.cel.language.meter import charge_cpu_budget
from decube.kube.cel.language.types import (
    BOOL,
    BYTES,
    DOUBLE,
    DYN,
    INT,
    STRING,
    UINT,
    A,
    Type,
    type_of_type,
)
from decube.kube.cel.language.values import (
    INT_MAX,
    INT_MIN,
    UINT_MAX,
    EvaluationError,
    Uint,
    type_of,
)
from decube.kube.cel.libraries.standard import check_int_overflow, check_uint_overflow

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.kube.cel.language.costs import CallArgument
    from decube.kube.cel.language.values import Value

_INTEGER: Final = re.compile(r"([+-]?)0*([0-9]{1,20})")
_DOUBLE: Final = re.compile(
    r"[+-]?(?:(?:[0-9]++\.?[0-9]*+|\.[0-9]++)(?:e[+-]?[0-9]++)?|(inf|infinity))|(nan)",
    re.IGNORECASE,
)
_BOOLS: Final = {
    **dict.fromkeys(GO_TRUE_SPELLINGS, True),
    **dict.fromkeys(("0", "f", "F", "false", "FALSE", "False"), False),
}
_PLAIN_EXPONENTS: Final = range(-4, 6)
_UTF8_BYTES_MAX: Final = 4
PARSING_STEPS: Final = 50
"""What it takes to parse or format a short value, which costs only 1."""


def conversion_from_string_error(target: Type) -> EvaluationError:
    """Return the error for a string that cannot be converted to the target type."""
    return EvaluationError(f"type conversion error from 'string' to '{target.name}'")


def format_double(number: float) -> str:
    """Format a number like Go's `%g`."""
    charge_cpu_budget(PARSING_STEPS)
    if not math.isfinite(number):
        return {math.inf: "+Inf", -math.inf: "-Inf"}.get(number, "NaN")
    shortest = Decimal(repr(number)).normalize()
    if shortest.adjusted() in _PLAIN_EXPONENTS:
        return f"{shortest:f}"
    return f"{shortest.scaleb(-shortest.adjusted()):f}e{shortest.adjusted():+03}"


def decode_utf8(data: bytes) -> str:
    """Decode UTF-8 bytes, like CEL's `string(bytes)`. Raises `EvaluationError`."""
    try:
        return data.decode()
    except UnicodeDecodeError:
        raise EvaluationError("invalid UTF-8 in bytes, cannot convert to string") from None


def _parse_int(text: str) -> int:
    charge_cpu_budget(len(text))
    match = _INTEGER.fullmatch(text)
    if match is None or not INT_MIN <= (number := int(match[1] + match[2])) <= INT_MAX:
        raise conversion_from_string_error(INT)
    return number


def _parse_uint(text: str) -> Uint:
    charge_cpu_budget(len(text))
    match = _INTEGER.fullmatch(text)
    if match is None or match[1] or int(match[2]) > UINT_MAX:
        raise conversion_from_string_error(UINT)
    return Uint(match[2])


def _parse_double(text: str) -> float:
    charge_cpu_budget(len(text))
    match = _DOUBLE.fullmatch(text)
    if match is None or not (match.lastindex or math.isfinite(float(text))):
        raise conversion_from_string_error(DOUBLE)
    return float(text)


def _parse_bool(text: str) -> bool:
    if text not in _BOOLS:
        raise conversion_from_string_error(BOOL)
    return _BOOLS[text]


def _double_to_int(number: float) -> int:
    return check_int_overflow(int(number) if INT_MIN < number < INT_MAX else INT_MAX + 1)


def _double_to_uint(number: float) -> Uint:
    return check_uint_overflow(int(number) if 0 <= number < UINT_MAX else -1)


def _identity(value: Value) -> Value:
    return value


def _estimate_string_to_bytes_cost(operands: Sequence[CallArgument]) -> CallCostEstimate:
    size = operands[0].size
    encoded_max = min(size.max * _UTF8_BYTES_MAX, UNBOUNDED)
    return CallCostEstimate(string_traversal_cost(size.max), SizeRange(size.min, encoded_max))


def _estimate_bytes_to_string_cost(operands: Sequence[CallArgument]) -> CallCostEstimate:
    size = operands[0].size
    return CallCostEstimate(
        string_traversal_cost(size.max), SizeRange(size.min // _UTF8_BYTES_MAX, size.max)
    )


OVERLOADS: Final = (
    FunctionOverload("type", [A], type_of_type(A), type_of),
    FunctionOverload("dyn", [A], DYN, _identity),
    *(
        FunctionOverload(same.name, [same], same, _identity)
        for same in (BOOL, BYTES, DOUBLE, INT, STRING, UINT)
    ),
    FunctionOverload("bool", [STRING], BOOL, _parse_bool),
    FunctionOverload(
        "bytes",
        [STRING],
        BYTES,
        str.encode,
        cost=runtime_string_traversal_cost,
        estimate=_estimate_string_to_bytes_cost,
    ),
    FunctionOverload("double", [INT], DOUBLE, float),
    FunctionOverload("double", [STRING], DOUBLE, _parse_double),
    FunctionOverload("double", [UINT], DOUBLE, float),
    FunctionOverload("int", [DOUBLE], INT, _double_to_int),
    FunctionOverload("int", [STRING], INT, _parse_int),
    FunctionOverload("int", [UINT], INT, lambda number: check_int_overflow(int(number))),
    FunctionOverload("string", [BOOL], STRING, lambda value: "true" if value else "false"),
    FunctionOverload(
        "string",
        [BYTES],
        STRING,
        decode_utf8,
        cost=runtime_string_traversal_cost,
        estimate=_estimate_bytes_to_string_cost,
    ),
    FunctionOverload("string", [DOUBLE], STRING, format_double),
    FunctionOverload("string", [INT], STRING, str),
    FunctionOverload("string", [UINT], STRING, str),
    FunctionOverload("uint", [DOUBLE], UINT, _double_to_uint),
    FunctionOverload("uint", [INT], UINT, check_uint_overflow),
    FunctionOverload("uint", [STRING], UINT, _parse_uint),
)
