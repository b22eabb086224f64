r"""The subset of JSONPath that CRDs use for printer columns, and the paths of `scale`.

.spec.replicas      .metadata.annotations.example\.com/owner      .spec.ports[0].name
.status.conditions[?(@.type=="Ready")].status                      .spec.hosts[*]
.status.conditions[-1:].type

Other syntax selects nothing: Kubernetes does not reject a CRD for it.
"""

from __future__ import annotations

import json
import operator
import re
from functools import lru_cache
from typing import TYPE_CHECKING, Any, Final

from decube.kube.schema.json_values import list_or_empty

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from decube.kube.metadata import JsonValue

    Step = Callable[[Any], Iterable[Any]]

_PATHS_MAX: Final = 4096
_CHARACTERS_MAX: Final = 1024
_TOKEN: Final = re.compile(
    r"""\.(?P<name>(?:\\.|[^.\[\]\\(){}\s"'])+)"""
    r"""|\[(?P<quote>['"])(?P<quoted>(?:\\.|(?!(?P=quote))[^\\])+)(?P=quote)\]"""
    r"""|\[(?P<number>-?\d{1,9}|\*|)\]"""
    r"""|\[(?P<slice>(?:-?\d{1,9})?:(?:-?\d{1,9})?)\]"""
    r"""|\[\?\(\s*@?(?P<field>(?:\.(?:\\.|[^.\[\]\\(){}\s"'=!<>])+)+)"""
    r"""(?:\s*(?P<operator>==|!=|<=|>=|<|>)\s*"""
    r"""(?P<value>"(?:\\.|[^"\\])*"|'(?:\\.|[^'\\])*'|-?[\d.]+|true|false))?\s*\)\]"""
)
_OPERATORS: Final[dict[str, Callable[[Any, Any], bool]]] = {
    "==": operator.eq,
    "!=": operator.ne,
    "<=": operator.le,
    ">=": operator.ge,
    "<": operator.lt,
    ">": operator.gt,
}


@lru_cache(_PATHS_MAX)
def parse_path(path: str) -> tuple[Step, ...]:
    """Parse a JSONPath into one selector function per segment. Raises `ValueError`."""
    if len(path) > _CHARACTERS_MAX:
        raise ValueError(f"it has more than {_CHARACTERS_MAX} characters")
    steps: list[Step] = []
    position = 1 if path in (".", "") or path.startswith(".[") else 0
    while position < len(path):
        match = _TOKEN.match(path, position)
        if match is None:
            return (_select_nothing,)
        steps.append(_parse_path_segment(match))
        position = match.end()
    return tuple(steps)


def is_supported_path(path: str) -> bool:
    """Return whether a JSONPath has only the syntax that this module evaluates."""
    try:
        return parse_path(path) != (_select_nothing,)
    except ValueError:
        return False


def _select_nothing(_item: JsonValue) -> Iterable[Any]:
    return ()


def evaluate_json_path(item: JsonValue, path: str) -> list[Any]:
    """Return all values that a JSONPath selects. Raises `ValueError` for an invalid path."""
    values = [item]
    for step in parse_path(path):
        values = [value for parent in values for value in step(parent)]
    return values


def evaluate_scale_path(item: JsonValue, path: str) -> list[Any]:
    """Return the value, if any, at a path of the `scale` subresource. Only dots are special."""
    for name in path.strip(".").split("."):
        if not isinstance(item, dict) or name not in item:
            return []
        item = item[name]
    return [item]


def _parse_path_segment(match: re.Match[str]) -> Step:
    if match["field"]:
        return _parse_filter_expression(match)
    if match["slice"]:
        start, end = (int(bound) if bound else None for bound in match["slice"].split(":"))
        return lambda value: list_or_empty(value)[start:end]
    number = match["number"]
    if "*" in (number, match["name"]):
        return lambda value: value.values() if isinstance(value, dict) else list_or_empty(value)
    if number is not None:
        index = int(number or 0)
        return lambda value: list_or_empty(value)[index : index + 1 or None]
    name = re.sub(r"\\(.)", r"\1", match["name"] or match["quoted"])
    return lambda value: (value[name],) if isinstance(value, dict) and name in value else ()


def _parse_filter_expression(match: re.Match[str]) -> Step:
    field, literal = match["field"], match["value"]
    if literal is None:
        return lambda value: [
            element for element in list_or_empty(value) if evaluate_json_path(element, field)
        ]
    operand = re.sub(r"\\(.)", r"\1", literal[1:-1]) if literal[0] in "'\"" else json.loads(literal)
    compare = _OPERATORS[match["operator"]]

    def matches_filter(item: JsonValue) -> bool:
        try:
            return any(compare(value, operand) for value in evaluate_json_path(item, field))
        except TypeError:
            return False

    return lambda value: [element for element in list_or_empty(value) if matches_filter(element)]
