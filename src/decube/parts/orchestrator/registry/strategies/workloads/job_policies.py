"""The policies of a Job: what the failure of a pod means, and when enough indexes succeeded."""

from __future__ import annotations

import re
from itertools import pairwise
from typing import TYPE_CHECKING, Any, Final

from decube.parts.orchestrator.model.field_errors import OMITTED
from decube.parts.orchestrator.model.workloads import parse_completion_indexes
from decube.parts.orchestrator.validation import formats
from decube.parts.orchestrator.validation.duplicates import with_repeats
from decube.parts.orchestrator.validation.values import check_form

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.field_errors import FieldErrors
    from decube.parts.orchestrator.model.metadata import Object

_RULES_MAX: Final = 20
_VALUES_MAX: Final = 255
_PATTERNS_MAX: Final = 20
_ACTIONS: Final = frozenset({"Count", "FailIndex", "FailJob", "Ignore"})
_OPERATORS: Final = frozenset({"In", "NotIn"})
_STATES: Final = frozenset({"False", "True", "Unknown"})
_INDEXES: Final = re.compile(r"\d+(-\d+)?(,\d+(-\d+)?)*", re.ASCII)


def check_failure_policy(spec: Object, policy: Object, at: str, causes: FieldErrors) -> None:
    """Check the rules for failed pods."""
    rules = policy.get("rules") or ()
    if len(rules) > _RULES_MAX:
        causes.too_many(f"{at}.rules", len(rules), _RULES_MAX)
    pod = spec["template"]["spec"]
    names = {
        one["name"] for title in ("containers", "initContainers") for one in pod.get(title) or ()
    }
    for number, rule in enumerate(rules):
        field, action = f"{at}.rules[{number}]", rule.get("action")
        if action == "FailIndex" and "backoffLimitPerIndex" not in spec:
            text = "requires the backoffLimitPerIndex to be set"
            causes.invalid(f"{field}.action", action, text)
        else:
            _check_word(action, _ACTIONS, f"{field}.action", causes)
        codes, patterns = rule.get("onExitCodes"), rule.get("onPodConditions") or ()
        if codes is not None:
            _check_codes(codes, names, f"{field}.onExitCodes", causes)
        if patterns:
            _check_patterns(patterns, f"{field}.onPodConditions", causes)
        if (codes is None) is not bool(patterns):
            text = (
                "specifying both OnExitCodes and OnPodConditions is not supported"
                if patterns
                else "specifying one of OnExitCodes and OnPodConditions is required"
            )
            causes.invalid(field, OMITTED, text)


def _check_word(
    value: str | None, choices: frozenset[str], field: str, causes: FieldErrors
) -> None:
    if not value:
        listed = " ".join(f'"{choice}"' for choice in sorted(choices))
        causes.required(field, f"valid values: [{listed}]")
    elif value not in choices:
        causes.unsupported(field, value, choices)


def _check_codes(codes: Object, names: set[str], at: str, causes: FieldErrors) -> None:
    _check_word(codes.get("operator"), _OPERATORS, f"{at}.operator", causes)
    name, values = codes.get("containerName"), codes.get("values") or []
    if name is not None and name not in names:
        text = "must be one of the container or initContainer names in the pod template"
        causes.invalid(f"{at}.containerName", name, text)
    if not values:
        causes.invalid(f"{at}.values", values, "at least one value is required")
    elif len(values) > _VALUES_MAX:
        causes.too_many(f"{at}.values", len(values), _VALUES_MAX)
    for number, value, is_repeated in with_repeats(values):
        if codes.get("operator") == "In" and not value:
            text = "must not be 0 for the In operator"
            causes.invalid(f"{at}.values[{number}]", value, text)
        if is_repeated:
            causes.duplicate(f"{at}.values[{number}]", value)
    if any(first > second for first, second in pairwise(values)):
        causes.invalid(f"{at}.values", values, "must be ordered")


def _check_patterns(patterns: list[dict[str, Any]], at: str, causes: FieldErrors) -> None:
    if len(patterns) > _PATTERNS_MAX:
        causes.too_many(at, len(patterns), _PATTERNS_MAX)
    for number, pattern in enumerate(patterns):
        field = f"{at}[{number}]"
        check_form(pattern.get("type", ""), formats.qualified_name, f"{field}.type", causes)
        _check_word(pattern.get("status"), _STATES, f"{field}.status", causes)


def check_success_policy(spec: Object, policy: Object, at: str, causes: FieldErrors) -> None:
    """Check the rules for indexes that succeeded."""
    if spec["completionMode"] != "Indexed":
        names = ("SucceededIndexes", "SucceededCount")
        shown = [
            {name: rule.get(f"s{name[1:]}") for name in names} for rule in policy.get("rules") or ()
        ]
        causes.invalid(at, {"Rules": shown}, "requires indexed completion mode")
        return
    rules, completions = policy.get("rules") or (), spec.get("completions") or 0
    if not rules:
        text = "at least one rules must be specified when the successPolicy is specified"
        causes.required(f"{at}.rules", text)
    if len(rules) > _RULES_MAX:
        causes.too_many(f"{at}.rules", len(rules), _RULES_MAX)
    for number, rule in enumerate(rules):
        field, count = f"{at}.rules[{number}]", rule.get("succeededCount")
        indexes = rule.get("succeededIndexes")
        if count is None and indexes is None:
            text = "at least one of succeededCount or succeededIndexes must be specified"
            causes.required(field, text)
        fault = _fault_of_indexes(indexes or "", completions)
        if fault:
            text = f"error parsing succeededIndexes: {fault}"
            causes.invalid(f"{field}.succeededIndexes", indexes, text)
        if count is not None and not 0 <= count <= completions:
            text = (
                f"must be less than or equal to {completions} (the number of specified completions)"
            )
            causes.invalid(f"{field}.succeededCount", count, text)
        listed = 0 if fault else len(parse_completion_indexes(indexes or "", completions))
        if count is not None and indexes is not None and count > listed:
            text = (
                f"must be less than or equal to {listed} (the number of indexes in the specified "
                "succeededIndexes field)"
            )
            causes.invalid(f"{field}.succeededCount", count, text)


def _fault_of_indexes(text: str, completions: int) -> str:
    """Return what is wrong with indexes such as `1,3-5`."""
    if not text:
        return ""
    if not _INDEXES.fullmatch(text):
        return f'cannot convert string to integer for index: "{text}"'
    numbers = [int(number) for number in re.split("[,-]", text)]
    if any(first >= second for first, second in pairwise(numbers)):
        return f"non-increasing order, previous: {numbers[0]}, current: {numbers[-1]}"
    return f'too large index: "{numbers[-1]}"' if numbers[-1] >= completions else ""
