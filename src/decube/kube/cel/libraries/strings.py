"""Version 2 of cel-go's extension for strings, with the costs that Kubernetes assigns to it."""

from __future__ import annotations

import math
from string import ascii_lowercase, ascii_uppercase
from typing import TYPE_CHECKING, Final

from decube.kube.cel.language.costs import (
    TRAVERSAL_FACTOR,
    UNBOUNDED,
    CallCostEstimate,
    SizeRange,
    estimate_string_copy_cost,
    estimate_string_traversal_cost,
    multiply_by_cost_factor,
    runtime_string_traversal_cost,
    string_traversal_cost,
)
from decube.kube.cel.language.declarations import FunctionOverload, MemberOverload
from decube.kube.cel.language.meter import charge_cpu_budget
from decube.kube.cel.language.types import INT, STRING, Type, list_type_of
from decube.kube.cel.language.values import (
    NO_SUCH_OVERLOAD,
    EvaluationError,
    format_value_for_error,
)

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence

    from decube.kube.cel.language.costs import CallArgument
    from decube.kube.cel.language.values import Value

_STRINGS: Final = list_type_of(STRING)
_LOWER: Final = str.maketrans(ascii_uppercase, ascii_lowercase)
_UPPER: Final = str.maketrans(ascii_lowercase, ascii_uppercase)
_QUOTED: Final = {
    ord(character): f"\\{letter}"
    for character, letter in zip('\a\b\f\n\r\t\v\\"', 'abfnrtv\\"', strict=True)
}
_SPACES: Final = (
    "\t\n\v\f\r \x85\xa0\u1680\u2000\u2001\u2002\u2003\u2004\u2005\u2006\u2007\u2008\u2009\u200a"
    "\u2028\u2029\u202f\u205f\u3000"
)
_COPY_FACTOR: Final = 2 * TRAVERSAL_FACTOR
_CHARACTERS_PER_STEP: Final = 4


def _require_index_in_range(position: int, position_max: float = math.inf) -> int:
    if not 0 <= position <= position_max:
        raise EvaluationError(f"index out of range: {position}")
    return position


def _character_at(text: str, position: int) -> str:
    return text[_require_index_in_range(position, len(text)) : position + 1]


def _index_of(text: str, part: str, start: int = 0) -> int:
    return text.find(part, min(_require_index_in_range(start), len(text)))


def _last_index_of(text: str, part: str, start: int | None = None) -> int:
    # Unlike `find`, `rfind` can take quadratic time.
    charge_cpu_budget(len(text) * len(part) // 100)
    if start is None:
        return text.rfind(part)
    if _require_index_in_range(start) >= len(text) and part:
        return -1
    return text.rfind(part, 0, min(start, len(text)) + len(part))


def _substring(text: str, start: int, end: int | None = None) -> str:
    if end is not None and start > end:
        raise EvaluationError(f"invalid substring range. start: {start}, end: {end}")
    _require_index_in_range(start, len(text))
    return text[start : None if end is None else _require_index_in_range(end, len(text))]


def _replace_substring(text: str, old: str, new: str, count: int = -1) -> str:
    replacements = text.count(old) if count < 0 else min(count, text.count(old))
    charge_cpu_budget(replacements * len(new) // _CHARACTERS_PER_STEP)
    return text.replace(old, new, replacements)


def _split_string(text: str, separator: str, count: int = -1) -> list[str]:
    count = len(text) + 1 if count < 0 else count
    charge_cpu_budget(min(count, text.count(separator)))
    if count == 0:
        return []
    if separator:
        return text.split(separator, count - 1)
    return list(text) if count >= len(text) else [*text[: count - 1], text[count - 1 :]]


def _join_strings(items: list[Value], separator: str = "") -> str:
    for index, item in enumerate(items):
        if type(item) is not str:
            problem = f"join: invalid input: {format_value_for_error(item)}"
            raise EvaluationError(problem if index else f"{NO_SUCH_OVERLOAD}: join(list)")
    return separator.join(items)


def _cost_of_join(items: list[Value], separator: str = "") -> int:
    charge_cpu_budget(len(items))
    length = sum(len(item) for item in items if type(item) is str)
    return multiply_by_cost_factor(length + len(separator) * max(0, len(items) - 1), _COPY_FACTOR)


def _string_copy_cost(text: str, *_: Value) -> int:
    return multiply_by_cost_factor(len(text), _COPY_FACTOR)


def string_search_cost(text: str | bytes, *_: Value) -> int:
    """Return the CEL cost of searching a string: proportional to its bytes, rounded down."""
    is_plain = isinstance(text, bytes) or text.isascii()
    return int((len(text) if is_plain else len(str(text).encode())) * TRAVERSAL_FACTOR)


def _estimate_replace_cost(operands: Sequence[CallArgument]) -> CallCostEstimate:
    text, old, new = (operand.size for operand in operands[:3])

    def length_after_replacement(
        length: int, old_length: int, new_length: int, *, is_longest: bool
    ) -> int:
        if old_length == 0:
            return min((length + 1) * new_length + length, UNBOUNDED)
        if (new_length <= old_length) if is_longest else (old_length <= new_length):
            return length
        return min(math.ceil(length / old_length) * new_length, UNBOUNDED)

    size = SizeRange(
        length_after_replacement(text.min, old.max, new.min, is_longest=False),
        length_after_replacement(text.max, old.min, new.max, is_longest=True),
    )
    return CallCostEstimate(multiply_by_cost_factor(text.max, _COPY_FACTOR), size)


def _estimate_split_cost(operands: Sequence[CallArgument]) -> CallCostEstimate:
    text, _, *limit = operands
    count_max = (
        limit[0].integer_literal_or_default(text.size.max, UNBOUNDED) if limit else text.size.max
    )
    return CallCostEstimate(
        multiply_by_cost_factor(text.size.max, _COPY_FACTOR), SizeRange(0, count_max)
    )


def _estimate_join_cost(operands: Sequence[CallArgument]) -> CallCostEstimate:
    items, *separators = operands
    size = items.size.times(items.item_size()) if items.node.type.parameters else SizeRange(0, 0)
    for separator in separators:
        gaps = SizeRange(max(0, items.size.min - 1), max(0, items.size.max - 1))
        size = size.plus(separator.size.times(gaps))
    return CallCostEstimate(string_traversal_cost(size.max), size)


def _estimate_quote_cost(operands: Sequence[CallArgument]) -> CallCostEstimate:
    size = operands[0].size
    return CallCostEstimate(
        string_traversal_cost(size.max), size.times(SizeRange(1, 2)).plus(SizeRange(2, 2))
    )


def _declare_string_method_overloads(
    function: str,
    signatures: Sequence[Sequence[Type]],
    result: Type,
    implementation: Callable[..., Value],
    costs: tuple[Callable[..., int], Callable[[Sequence[CallArgument]], CallCostEstimate]],
) -> Iterator[FunctionOverload]:
    cost, estimate = costs
    for parameters in signatures:
        yield MemberOverload(
            function,
            parameters,
            result,
            implementation,
            cost=cost,
            estimate=estimate,
            is_always_charged=True,
        )


_COPYING: Final = (runtime_string_traversal_cost, estimate_string_copy_cost)
_SEARCHING: Final = (string_search_cost, estimate_string_traversal_cost)
_WITH_STRING_AND_MAYBE_INT: Final = ([STRING, STRING], [STRING, STRING, INT])
OVERLOADS: Final = (
    MemberOverload("charAt", [STRING, INT], STRING, _character_at),
    *_declare_string_method_overloads(
        "indexOf", _WITH_STRING_AND_MAYBE_INT, INT, _index_of, _SEARCHING
    ),
    *_declare_string_method_overloads(
        "lastIndexOf", _WITH_STRING_AND_MAYBE_INT, INT, _last_index_of, _SEARCHING
    ),
    *_declare_string_method_overloads(
        "lowerAscii", [[STRING]], STRING, lambda text: text.translate(_LOWER), _COPYING
    ),
    *_declare_string_method_overloads(
        "upperAscii", [[STRING]], STRING, lambda text: text.translate(_UPPER), _COPYING
    ),
    *_declare_string_method_overloads(
        "trim", [[STRING]], STRING, lambda text: text.strip(_SPACES), _COPYING
    ),
    *_declare_string_method_overloads(
        "substring", [[STRING, INT], [STRING, INT, INT]], STRING, _substring, _COPYING
    ),
    *_declare_string_method_overloads(
        "replace",
        [[STRING, STRING, STRING], [STRING, STRING, STRING, INT]],
        STRING,
        _replace_substring,
        (_string_copy_cost, _estimate_replace_cost),
    ),
    *_declare_string_method_overloads(
        "split",
        _WITH_STRING_AND_MAYBE_INT,
        _STRINGS,
        _split_string,
        (_string_copy_cost, _estimate_split_cost),
    ),
    *_declare_string_method_overloads(
        "join",
        [[_STRINGS], [_STRINGS, STRING]],
        STRING,
        _join_strings,
        (_cost_of_join, _estimate_join_cost),
    ),
    FunctionOverload(
        "strings.quote",
        [STRING],
        STRING,
        lambda text: f'"{text.translate(_QUOTED)}"',
        cost=runtime_string_traversal_cost,
        estimate=_estimate_quote_cost,
    ),
)
