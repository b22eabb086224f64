"""Resolves YAML scalars so that a job's string fields need no quotes: `1.10` stays a string.

Import this module only to read a file: it imports the YAML library.
"""

import re
from typing import Any, Final
lazy from collections.abc import Callable

from decube.kit.documents.yaml_reader import Scalar

_STRING_FIELDS: Final = frozenset(
    {"name", "description", "image_name", "command", "labels", "requires", "resource_version"}
    | {"namespace", "authorized_groups", "author", "contributors", "organization"}
    | {"choices", "default", "pattern", "outputs", "results"}
    | {"shared", "kubernetes", "vault"}
    | {"job", "needs", "arguments", "groups", "message", "machines_of", "undoes"}
    | {"step", "value", "file", "parameter", "equals", "not_equals"}
    | {"items", "items_of", "separator", "service_account"}
    | {"kind", "selector", "field", "output"}
)
"""The fields that hold only strings, where YAML would read 3, true or a date as another type."""
_NUMBERS_BY_LABEL: Final = "max_running_by_label"
_AMBIGUOUS_NUMBERS: Final = {
    # Up to 07, octal and decimal are the same.
    re.compile(r"[+-]?0(?!0*[0-7]$)[0-7_]+"): (
        "begins with 0, which means octal in YAML: remove the 0"
    ),
    re.compile(r"[+-]?[0-9][0-9_]*(:[0-5]?[0-9])+(\.[0-9_]*)?"): (
        "has a colon, which means base 60 in YAML: write a plain number"
    ),
}


def resolve_scalars(
    value: Any,  # noqa: ANN401 - what YAML holds
    source: str,
    warn: Callable[[str, str], None],
    string_fields: frozenset[str] = _STRING_FIELDS,
    *,
    is_string: bool = False,
) -> Any:  # noqa: ANN401
    """Give the scalars of a document their YAML types, except in keys and string fields."""
    if isinstance(value, list):
        return [
            resolve_scalars(element, source, warn, string_fields, is_string=is_string)
            for element in value
        ]
    if isinstance(value, dict):
        return {
            str(key): resolve_scalars(element, source, warn, frozenset())
            if key == _NUMBERS_BY_LABEL
            else resolve_scalars(
                element, source, warn, string_fields, is_string=is_string or key in string_fields
            )
            for key, element in value.items()
        }
    if not isinstance(value, Scalar):
        return value
    return str(value) if is_string else _resolve_scalar(value, source, warn)


def _resolve_scalar(value: Scalar, source: str, warn: Callable[[str, str], None]) -> object:
    """Return a scalar with its YAML type, and warn if its number is not the obvious one."""
    try:
        resolved = value.resolved()
    except ValueError as error:
        raise ValueError(f"{error} (line {value.line})") from error
    for pattern, problem in _AMBIGUOUS_NUMBERS.items():
        if not value.tag and not isinstance(resolved, str) and pattern.fullmatch(value):
            warn(f"{source}:{value.line}: {value} is read as {resolved}", f"it {problem}")
    return resolved
