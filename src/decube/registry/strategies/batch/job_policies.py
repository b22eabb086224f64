"""Validation of a Job's `podFailurePolicy` and `successPolicy`."""

from __future__ import annotations

import re
from itertools import pairwise
from typing import TYPE_CHECKING, Final

from decube.kube.completion_indexes import CompletionIndexes
from decube.kube.field_errors import OMITTED, FieldErrorList
from decube.kube.pods import init_and_regular_containers
from decube.kube.validation import formats
from decube.kube.validation.metadata import CONDITION_STATUSES
from decube.kube.validation.values import enumerate_with_duplicate_flag, validate_string_format

if TYPE_CHECKING:
    from collections.abc import Collection, Sequence

    from decube.kube.api import (
        JobSpec,
        PodFailurePolicy,
        PodFailurePolicyOnExitCodesRequirement,
        PodFailurePolicyOnPodConditionsPattern,
        SuccessPolicy,
    )

_RULES_MAX: Final = 20
_EXIT_CODES_MAX: Final = 255
_PATTERNS_MAX: Final = 20
_ACTIONS: Final = frozenset({"Count", "FailIndex", "FailJob", "Ignore"})
_OPERATORS: Final = frozenset({"In", "NotIn"})
_INDEXES: Final = re.compile(r"\d{1,18}(-\d{1,18})?(,\d{1,18}(-\d{1,18})?)*", re.ASCII)


def validate_pod_failure_policy(
    spec: JobSpec, policy: PodFailurePolicy, path: str, errors: FieldErrorList
) -> None:
    """Validate the rules of a Job's `podFailurePolicy`."""
    rules = policy.get("rules") or ()
    if len(rules) > _RULES_MAX:
        errors.too_many(f"{path}.rules", len(rules), _RULES_MAX)
    containers = init_and_regular_containers(spec["template"]["spec"])
    names = {container["name"] for container in containers}
    for index, rule in enumerate(rules):
        rule_path, action = f"{path}.rules[{index}]", rule.get("action")
        if action == "FailIndex" and "backoffLimitPerIndex" not in spec:
            detail = "requires the backoffLimitPerIndex to be set"
            errors.invalid(f"{rule_path}.action", action, detail)
        else:
            _validate_required_enum(action, _ACTIONS, f"{rule_path}.action", errors)
        codes, patterns = rule.get("onExitCodes"), rule.get("onPodConditions") or ()
        if codes is not None:
            _validate_on_exit_codes(codes, names, f"{rule_path}.onExitCodes", errors)
        if patterns:
            _validate_on_pod_conditions(patterns, f"{rule_path}.onPodConditions", errors)
        if (codes is None) is not bool(patterns):
            detail = (
                "specifying both OnExitCodes and OnPodConditions is not supported"
                if patterns
                else "specifying one of OnExitCodes and OnPodConditions is required"
            )
            errors.invalid(rule_path, OMITTED, detail)


def _validate_required_enum(
    value: str | None, allowed: Collection[str], path: str, errors: FieldErrorList
) -> None:
    if not value:
        listed = " ".join(f'"{choice}"' for choice in sorted(allowed))
        errors.required(path, f"valid values: [{listed}]")
    elif value not in allowed:
        errors.unsupported(path, value, allowed)


def _validate_on_exit_codes(
    codes: PodFailurePolicyOnExitCodesRequirement,
    container_names: set[str],
    path: str,
    errors: FieldErrorList,
) -> None:
    _validate_required_enum(codes.get("operator"), _OPERATORS, f"{path}.operator", errors)
    name, values = codes.get("containerName"), codes.get("values") or []
    if name is not None and name not in container_names:
        detail = "must be one of the container or initContainer names in the pod template"
        errors.invalid(f"{path}.containerName", name, detail)
    if not values:
        errors.invalid(f"{path}.values", values, "at least one value is required")
    elif len(values) > _EXIT_CODES_MAX:
        errors.too_many(f"{path}.values", len(values), _EXIT_CODES_MAX)
    for index, value, is_repeated in enumerate_with_duplicate_flag(values):
        if codes.get("operator") == "In" and not value:
            detail = "must not be 0 for the In operator"
            errors.invalid(f"{path}.values[{index}]", value, detail)
        if is_repeated:
            errors.duplicate(f"{path}.values[{index}]", value)
    if any(first > second for first, second in pairwise(values)):
        errors.invalid(f"{path}.values", values, "must be ordered")


def _validate_on_pod_conditions(
    patterns: Sequence[PodFailurePolicyOnPodConditionsPattern], path: str, errors: FieldErrorList
) -> None:
    if len(patterns) > _PATTERNS_MAX:
        errors.too_many(path, len(patterns), _PATTERNS_MAX)
    for index, pattern in enumerate(patterns):
        field_path = f"{path}[{index}]"
        validate_string_format(
            pattern.get("type", ""), formats.qualified_name_error, f"{field_path}.type", errors
        )
        _validate_required_enum(
            pattern.get("status"), CONDITION_STATUSES, f"{field_path}.status", errors
        )


def validate_success_policy(
    spec: JobSpec, policy: SuccessPolicy, path: str, errors: FieldErrorList
) -> None:
    """Validate the rules of an indexed Job's `successPolicy`."""
    if spec["completionMode"] != "Indexed":
        names = ("SucceededIndexes", "SucceededCount")
        go_rules = [
            {name: rule.get(f"s{name[1:]}") for name in names} for rule in policy.get("rules") or ()
        ]
        errors.invalid(path, {"Rules": go_rules}, "requires indexed completion mode")
        return
    rules, completions = policy.get("rules") or (), spec.get("completions") or 0
    if not rules:
        detail = "at least one rules must be specified when the successPolicy is specified"
        errors.required(f"{path}.rules", detail)
    if len(rules) > _RULES_MAX:
        errors.too_many(f"{path}.rules", len(rules), _RULES_MAX)
    for index, rule in enumerate(rules):
        rule_path, count = f"{path}.rules[{index}]", rule.get("succeededCount")
        indexes = rule.get("succeededIndexes")
        if count is None and indexes is None:
            detail = "at least one of succeededCount or succeededIndexes must be specified"
            errors.required(rule_path, detail)
        problem = completion_indexes_error(indexes or "", completions)
        if problem:
            detail = f"error parsing succeededIndexes: {problem}"
            errors.invalid(f"{rule_path}.succeededIndexes", indexes, detail)
        if count is not None and not 0 <= count <= completions:
            detail = (
                f"must be less than or equal to {completions} (the number of specified completions)"
            )
            errors.invalid(f"{rule_path}.succeededCount", count, detail)
        listed = 0 if problem else len(CompletionIndexes.parse(indexes or "", completions))
        if count is not None and indexes is not None and count > listed:
            detail = (
                f"must be less than or equal to {listed} (the number of indexes in the specified "
                "succeededIndexes field)"
            )
            errors.invalid(f"{rule_path}.succeededCount", count, detail)


def completion_indexes_error(indexes: str, completions: int) -> str:
    """Return the error message for completion indexes such as `1,3-5`, "" if they are valid."""
    if not indexes:
        return ""
    if not _INDEXES.fullmatch(indexes):
        return f'cannot convert string to integer for index: "{indexes}"'
    numbers = [int(index) for index in re.split("[,-]", indexes)]
    for previous, current in pairwise(numbers):
        if previous >= current:
            return f"non-increasing order, previous: {previous}, current: {current}"
    return f'too large index: "{numbers[-1]}"' if numbers[-1] >= completions else ""
