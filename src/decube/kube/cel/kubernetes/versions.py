"""Kubernetes' library for semantic versions: `semver('1.2.3').isLessThan(semver('1.10.0'))`."""

from __future__ import annotations

import re
from dataclasses import dataclass
from typing import Final

from decube.kube.cel.kubernetes.parsing import (
    declare_comparison_functions,
    declare_string_parsing_functions,
)
from decube.kube.cel.language.declarations import MemberOverload
from decube.kube.cel.language.meter import charge_cpu_budget
from decube.kube.cel.language.types import BOOL, INT, struct_type
from decube.kube.cel.language.values import INT_MAX, EvaluationError, OpaqueValue
from decube.kube.field_errors import format_value

SEMVER: Final = struct_type("kubernetes.Semver")
_NUMBER_NAMES: Final = ("major", "minor", "patch")
_DIGITS: Final = re.compile(r"[0-9]*")
_IDENTIFIER: Final = re.compile(r"[0-9A-Za-z-]+")
_LEADING_ZEROS: Final = re.compile(r"^0+(?=[0-9])")


@dataclass(frozen=True, slots=True)
class SemverValue(OpaqueValue):
    """A semantic version without its build metadata. Numeric identifiers sort before others."""

    cel_type = SEMVER
    numbers: tuple[int, ...]
    prerelease: tuple[tuple[int, int, str], ...]


def parse_semver(text: str, should_normalize: bool = False) -> SemverValue:  # noqa: FBT001, FBT002 - an operand
    """Parse a semantic version like `blang/semver`. Normalization turns `v1.02` into `1.2.0`."""
    if should_normalize:
        text = _normalize_semver(text)
    if not text:
        raise EvaluationError("Version string empty")
    parts = text.split(".", 2)
    if len(parts) < len(_NUMBER_NAMES):
        raise EvaluationError("No Major.Minor.Patch elements found")
    rest, plus, build = parts[2].partition("+")
    parts[2], dash, prerelease = rest.partition("-")
    numbers = tuple(map(_parse_version_number, _NUMBER_NAMES, parts, strict=False))
    identifiers = tuple(map(_parse_prerelease_identifier, prerelease.split(".") if dash else ()))
    for part in build.split(".") if plus else ():
        if not _IDENTIFIER.fullmatch(part):
            problem = f"Invalid character(s) found in build meta data {format_value(part)}"
            raise EvaluationError(problem if part else "Build meta data is empty")
    return SemverValue(numbers, identifiers)


def _normalize_semver(text: str) -> str:
    parts = [_trim_leading_zeros(part) for part in text.removeprefix("v").split(".", 2)]
    if len(parts) < len(_NUMBER_NAMES) and ("+" in parts[-1] or "-" in parts[-1]):
        raise EvaluationError("short version cannot contain PreRelease/Build meta data")
    return ".".join([*parts, "0", "0"][:3])


def _trim_leading_zeros(part: str) -> str:
    """Strip the leading zeros of a major, minor or patch number: `02` is `2`, and `00` is `0`."""
    if len(part.encode()) <= 1:
        return part
    trimmed = part.lstrip("0")
    return trimmed if "1" <= trimmed[:1] <= "9" else f"0{trimmed}"


def _parse_version_number(name: str, text: str) -> int:
    if not _DIGITS.fullmatch(text):
        raise EvaluationError(f"Invalid character(s) found in {name} number {format_value(text)}")
    if _LEADING_ZEROS.match(text):
        raise EvaluationError(
            f"{name.title()} number must not contain leading zeroes {format_value(text)}"
        )
    if not text or len(text) > len(str(INT_MAX)) or int(text) > INT_MAX:
        problem = "value out of range" if text else "invalid syntax"
        raise EvaluationError(f"strconv.ParseUint: parsing {format_value(text)}: {problem}")
    return int(text)


def _parse_prerelease_identifier(text: str) -> tuple[int, int, str]:
    if not _IDENTIFIER.fullmatch(text):
        problem = f"Invalid character(s) found in prerelease {format_value(text)}"
        raise EvaluationError(problem if text else "Prerelease is empty")
    if not text.isdigit():
        return 1, 0, text
    if _LEADING_ZEROS.match(text):
        raise EvaluationError(
            f"Numeric PreRelease version must not contain leading zeroes {format_value(text)}"
        )
    return 0, _parse_version_number("prerelease", text), ""


def _semver_sort_key(version: SemverValue) -> tuple[object, ...]:
    charge_cpu_budget(len(version.prerelease))
    return version.numbers, not version.prerelease, version.prerelease


OVERLOADS: Final = (
    *declare_string_parsing_functions("semver", "isSemver", SEMVER, parse_semver),
    *declare_string_parsing_functions("semver", "isSemver", SEMVER, parse_semver, BOOL),
    *declare_comparison_functions(SEMVER, _semver_sort_key),
    MemberOverload("major", [SEMVER], INT, lambda version: version.numbers[0]),
    MemberOverload("minor", [SEMVER], INT, lambda version: version.numbers[1]),
    MemberOverload("patch", [SEMVER], INT, lambda version: version.numbers[2]),
)
