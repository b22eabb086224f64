"""CEL's `'%s has %d'.format([name, count])`, as in version 2 of cel-go's `ext.Strings`."""

from __future__ import annotations

import json
import math
import re
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.kube.cel.language import types
from decube.kube.cel.language.costs import (
    estimate_string_traversal_cost,
    runtime_string_traversal_cost,
)
from decube.kube.cel.language.declarations import MemberOverload
from decube.kube.cel.language.meter import charge_cpu_budget
from decube.kube.cel.language.syntax import (
    Call,
    CollectionLiteral,
    CompileIssue,
    Constant,
    SyntaxNode,
)
from decube.kube.cel.language.types import BOOL, BYTES, DOUBLE, DYN, INT, STRING, UINT, Type
from decube.kube.cel.language.values import Duration, EvaluationError, Timestamp, type_of
from decube.kube.cel.libraries.conversions import PARSING_STEPS, decode_utf8, format_double
from decube.kube.cel.libraries.times import format_duration_as_seconds, format_timestamp

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping

    from decube.kube.cel.language.values import Value

_CLAUSE: Final = re.compile(r"%(?:%|(?:\.([0-9]*))?(.?))", re.DOTALL)
_DEFAULT_PRECISION: Final = 6
_PRECISION_DIGITS_MAX: Final = 3
_SPECIAL_DOUBLES: Final = {"NaN": math.nan, "Infinity": math.inf, "-Infinity": -math.inf}
_SUPERSCRIPTS: Final = str.maketrans("-0123456789", "⁻⁰¹²³⁴⁵⁶⁷⁸⁹", "+")
_PRINTABLE: Final = (*types.ORDERED, types.LIST, types.MAP, types.TYPE, types.NULL)


class _FormatVerb(NamedTuple):
    """A verb of `format`, such as `%d`: its accepted types, its formatter and its error text."""

    types: tuple[Type, ...]
    problem: str
    format: Callable[[Value, int], str]

    def accepts_type(self, actual: Type) -> bool:
        return actual == DYN or any(actual.name == allowed.name for allowed in self.types)

    def error_message(self, actual: Type) -> str:
        return f"error during formatting: {self.problem}, was given {actual.name}"


class _FormatSpecifier(NamedTuple):
    """A format specifier such as `%.2f`, with the index of its argument."""

    verb: _FormatVerb
    precision: int
    argument: int


def _parse_format_string(template: str, argument_count: int) -> Iterator[str | _FormatSpecifier]:
    """Split a format string into literal text and `%` specifiers. Raises `EvaluationError`."""
    position, argument = 0, 0
    for match in _CLAUSE.finditer(template):
        charge_cpu_budget(PARSING_STEPS)
        yield template[position : match.start()]
        position, (digits, letter) = match.end(), match.groups()
        if letter is None:
            yield "%"
            continue
        if argument >= argument_count:
            raise EvaluationError(f"index {argument} out of range")
        if not letter and digits is None:
            raise EvaluationError("unexpected end of string")
        if digits is not None and not (letter and 0 < len(digits) <= _PRECISION_DIGITS_MAX):
            raise EvaluationError(
                "could not parse formatting clause: error while parsing precision"
            )
        if letter not in _VERBS:
            problem = f'unrecognized formatting clause "{letter}"'
            raise EvaluationError(f"could not parse formatting clause: {problem}")
        yield _FormatSpecifier(_VERBS[letter], int(digits or _DEFAULT_PRECISION), argument)
        argument += 1
    yield template[position:]


def _render_format_string(template: str, arguments: list[Value]) -> str:
    pieces = []
    for part in _parse_format_string(template, len(arguments)):
        if isinstance(part, str):
            pieces.append(part)
            continue
        value = arguments[part.argument]
        if DOUBLE in part.verb.types and INT not in part.verb.types and type(value) is str:
            if value not in _SPECIAL_DOUBLES:
                raise EvaluationError(part.verb.error_message(STRING))
            value = _SPECIAL_DOUBLES[value]
        if not part.verb.accepts_type(type_of(value)):
            raise EvaluationError(part.verb.error_message(type_of(value)))
        pieces.append(part.verb.format(value, part.precision))
        charge_cpu_budget(len(pieces[-1]))
    return "".join(pieces)


def _format_value_as_string(value: Value, _: int = 0) -> str:
    if isinstance(value, list):
        return f"[{', '.join(map(_format_list_or_map_item, value))}]"
    if isinstance(value, dict):
        entries = sorted(
            (_format_list_or_map_item(key), _format_list_or_map_item(value[key])) for key in value
        )
        return "{" + ", ".join(map(":".join, entries)) + "}"
    if value is None or type(value) is bool:
        return json.dumps(value)
    return _SCALAR_FORMATS.get(type(value), str)(value)


def _format_bytes_as_utf8(data: bytes) -> str:
    try:
        return decode_utf8(data)
    except EvaluationError as error:
        problem = f'could not convert argument "{error}" to string'
        raise EvaluationError(f"error during formatting: {problem}") from None


def _format_list_or_map_item(value: Value) -> str:
    """Format an element of a list or map in CEL's literal syntax."""
    charge_cpu_budget(PARSING_STEPS)
    if not _VERBS["s"].accepts_type(actual := type_of(value)):
        raise EvaluationError(f"error during formatting: no formatting function for {actual.name}")
    if type(value) is float:
        return f"{value:.6f}" if math.isfinite(value) else f'"{format_double(value)}"'
    text = _format_value_as_string(value)
    charge_cpu_budget(len(text))
    if type(value) in (Duration, Timestamp):
        return f'{actual}("{text}")'
    prefix = "b" if type(value) is bytes else ""
    return prefix + json.dumps(text, ensure_ascii=False) if type(value) in (str, bytes) else text


def _format_fixed_point(number: float, precision: int) -> str:
    if math.isfinite(number):
        return f"{number:,.{precision}f}"
    return {math.inf: "∞", -math.inf: "-∞"}.get(number, "NaN")


def _format_scientific(number: float, width: int) -> str:
    if not math.isfinite(number):
        return _format_fixed_point(number, 0)
    mantissa, _, exponent = f"{number:e}".partition("e")
    return f"{mantissa}\u00d710{exponent.translate(_SUPERSCRIPTS)}".rjust(width)


def _format_hexadecimal(value: int | str | bytes, _: int) -> str:
    if isinstance(value, int):
        return f"{value:x}"
    return (value.encode() if isinstance(value, str) else value).hex()


def _type_check_format_call(call: Call) -> CompileIssue | None:
    """Type-check a `format` call at compile time, if its string and argument list are literals."""
    template, arguments = call.operands
    if not isinstance(template, Constant) or not isinstance(arguments, CollectionLiteral):
        return None
    nodes, used_count = arguments.children(), 0
    try:
        for part in _parse_format_string(template.value, len(nodes)):
            if isinstance(part, _FormatSpecifier):
                used_count += 1
                if wrong := _find_unformattable_argument(part.verb, nodes[part.argument]):
                    return CompileIssue(wrong.offset, part.verb.error_message(wrong.type))
    except EvaluationError as error:
        return CompileIssue(call.offset, str(error))
    counts = f"expected {used_count}, got {len(nodes)}"
    message = f"too many arguments supplied to string.format ({counts})"
    return CompileIssue(call.offset, message) if used_count < len(nodes) else None


def _find_unformattable_argument(verb: _FormatVerb, node: SyntaxNode) -> SyntaxNode | None:
    if not verb.accepts_type(node.type):
        return node
    children = node.children() if isinstance(node, CollectionLiteral) else ()
    return next(
        filter(None, (_find_unformattable_argument(verb, child) for child in children)), None
    )


_SCALAR_FORMATS: Final[Mapping[type, Callable[[Value], str]]] = {
    bytes: _format_bytes_as_utf8,
    float: format_double,
    Duration: format_duration_as_seconds,
    Timestamp: format_timestamp,
    Type: lambda value: value.name,
}
_HEXADECIMAL: Final = _FormatVerb(
    (INT, UINT, STRING, BYTES),
    "only integers, byte buffers, and strings can be formatted as hex",
    _format_hexadecimal,
)
_VERBS: Final[Mapping[str, _FormatVerb]] = {
    "s": _FormatVerb(
        _PRINTABLE,
        "string clause can only be used on strings, bools, bytes, ints, doubles, maps, lists, "
        "types, durations, and timestamps",
        _format_value_as_string,
    ),
    "d": _FormatVerb(
        (INT, UINT), "decimal clause can only be used on integers", _format_value_as_string
    ),
    "f": _FormatVerb(
        (DOUBLE, STRING), "fixed-point clause can only be used on doubles", _format_fixed_point
    ),
    "e": _FormatVerb(
        (DOUBLE, STRING), "scientific clause can only be used on doubles", _format_scientific
    ),
    "b": _FormatVerb(
        (INT, UINT, BOOL),
        "only integers and bools can be formatted as binary",
        lambda value, _: f"{value:b}",
    ),
    "o": _FormatVerb(
        (INT, UINT), "octal clause can only be used on integers", lambda value, _: f"{value:o}"
    ),
    "x": _HEXADECIMAL,
    "X": _HEXADECIMAL._replace(format=lambda value, _: _format_hexadecimal(value, 0).upper()),
}
OVERLOADS: Final = (
    MemberOverload(
        "format",
        [STRING, types.LIST],
        STRING,
        _render_format_string,
        cost=runtime_string_traversal_cost,
        estimate=estimate_string_traversal_cost,
        check_literals=_type_check_format_call,
    ),
)
