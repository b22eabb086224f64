"""CEL's `matches`, and Kubernetes' `find` and `findAll`."""

from __future__ import annotations

from functools import lru_cache
from typing import TYPE_CHECKING, Final

from decube.kit.patterns import Pattern, compile_pattern
from decube.kube.cel.language.costs import CallCostEstimate, SizeRange, regex_match_cost
from decube.kube.cel.language.declarations import FunctionOverload, MemberOverload
from decube.kube.cel.language.meter import charge_cpu_budget
from decube.kube.cel.language.syntax import Call, CompileIssue, Constant
from decube.kube.cel.language.types import BOOL, INT, STRING, list_type_of
from decube.kube.cel.language.values import EvaluationError

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.kube.cel.language.costs import CallArgument

_GO_PROBLEMS: Final = {
    "missing ]": "missing closing ]",
    "missing )": "missing closing )",
    "no argument for repetition operator": "missing argument to repetition operator",
    "invalid perl operator": "invalid or unsupported Perl syntax",
}
_PATTERN_LENGTH_MAX: Final = 100_000
_STEPS_PER_MATCH: Final = 50
_STEPS_PER_INSTRUCTION: Final = 10
_FAILED_COMPILATION_STEPS: Final = 100_000
_TRANSITIONS_PER_STEP: Final = 200
"""At worst, RE2 runs each instruction of a pattern for each character. Usually it runs one."""


@lru_cache(256)
def _compiled_regex_or_error_message(pattern: str) -> Pattern | str:
    """Compile a regular expression, or return Go's error message for an invalid one."""
    charge_cpu_budget(len(pattern) * _STEPS_PER_INSTRUCTION)
    if len(pattern) > _PATTERN_LENGTH_MAX:
        raise EvaluationError("error parsing regexp: expression too large")
    try:
        compiled = compile_pattern(pattern)
    except ValueError as error:
        problem, _, part = str(error).partition(": ")
        charge_cpu_budget(_STEPS_PER_MATCH if part else _FAILED_COMPILATION_STEPS)
        return f"error parsing regexp: {_GO_PROBLEMS.get(problem, problem)}: `{part}`"
    charge_cpu_budget(compiled.programsize * _STEPS_PER_INSTRUCTION)
    return compiled


def _compile_regex_or_raise(pattern: str, text: str = "", error_prefix: str = "") -> Pattern:
    """Compile a regex, and charge the CPU budget for searching `text`. Raises `EvaluationError`."""
    compiled = _compiled_regex_or_error_message(pattern)
    if isinstance(compiled, str):
        raise EvaluationError(error_prefix + compiled)
    charge_cpu_budget(_STEPS_PER_MATCH + len(text) * compiled.programsize // _TRANSITIONS_PER_STEP)
    return compiled


def _matches_regex(text: str, pattern: str) -> bool:
    return _compile_regex_or_raise(pattern, text).search(text.encode()) is not None


def _find_all_matches(text: str, pattern: str, count_max: int = -1) -> list[str]:
    matches: list[str] = []
    end = -1
    for match in _compile_regex_or_raise(pattern, text, "Illegal regex: ").finditer(text):
        if len(matches) == count_max:
            break
        charge_cpu_budget(_STEPS_PER_MATCH + (len(text) - end) // 1000)
        # Go skips an empty match directly after another match.
        if match.end() != end:
            matches.append(match.group())
        end = match.end()
    return matches


def _regex_call_cost(text: str, pattern: str, _count_max: int = -1) -> int:
    return regex_match_cost(len(text), len(pattern))


def _estimate_regex_match_cost(operands: Sequence[CallArgument]) -> CallCostEstimate:
    return CallCostEstimate(regex_match_cost(operands[0].size.max, operands[1].size.max))


def _estimate_regex_find_cost(operands: Sequence[CallArgument]) -> CallCostEstimate:
    return CallCostEstimate(
        _estimate_regex_match_cost(operands).cost, SizeRange(0, operands[0].size.max)
    )


def _validate_regex_literal(call: Call) -> CompileIssue | None:
    pattern = call.operands[1]
    if (
        call.is_member
        and isinstance(pattern, Constant)
        and isinstance(_compiled_regex_or_error_message(pattern.value), str)
    ):
        return CompileIssue(pattern.offset, "invalid matches argument")
    return None


OVERLOADS: Final = (
    *(
        declare(
            "matches",
            [STRING, STRING],
            BOOL,
            _matches_regex,
            cost=_regex_call_cost,
            estimate=_estimate_regex_match_cost,
            check_literals=_validate_regex_literal,
            compile_pattern=_compile_regex_or_raise,
            mismatch="function",
        )
        for declare in (FunctionOverload, MemberOverload)
    ),
    MemberOverload(
        "find",
        [STRING, STRING],
        STRING,
        lambda text, pattern: "".join(_find_all_matches(text, pattern, 1)),
        cost=_regex_call_cost,
        estimate=_estimate_regex_find_cost,
        compile_pattern=_compile_regex_or_raise,
    ),
    *(
        MemberOverload(
            "findAll",
            parameters,
            list_type_of(STRING),
            _find_all_matches,
            cost=_regex_call_cost,
            estimate=_estimate_regex_find_cost,
            compile_pattern=_compile_regex_or_raise,
        )
        for parameters in ([STRING, STRING], [STRING, STRING, INT])
    ),
)
