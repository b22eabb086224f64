r"""The part of JSONPath that definitions use, for columns and scales.

.spec.replicas      .metadata.annotations.example\.com/owner      .spec.ports[0].name
.status.conditions[?(@.type=="Ready")].status                      .spec.hosts[*]
"""

from __future__ import annotations

import json
import operator
import re
from functools import lru_cache
from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    Step = Callable[[Any], Iterable[Any]]

_PATHS_MAX: Final = 4096
_CHARACTERS_MAX: Final = 1024
_TOKEN: Final = re.compile(
    r"""\.(?P<name>(?:\\.|[^.\[\]\\(){}\s"'])+)"""
    r"""|\[(?P<quote>['"])(?P<quoted>(?:\\.|(?!(?P=quote))[^\\])+)(?P=quote)\]"""
    r"""|\[(?P<number>-?\d{1,9}|\*)\]"""
    r"""|\[\?\(\s*@(?P<field>(?:\.(?:\\.|[^.\[\]\\(){}\s"'=!<>])+)+)"""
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
def parse_path(text: str) -> tuple[Step, ...]:
    """Read a path. Raises `ValueError` for one that is invalid or too complex."""
    if len(text) > _CHARACTERS_MAX:
        raise ValueError(f"it has more than {_CHARACTERS_MAX} characters")
    steps: list[Step] = []
    place = 1 if text in (".", "") or text.startswith(".[") else 0
    while place < len(text):
        found = _TOKEN.match(text, place)
        if found is None:
            raise ValueError(f"unrecognized characters at {place + 1}: {text[place:]}")
        steps.append(_step(found))
        place = found.end()
    return tuple(steps)


def find_values(item: Any, text: str) -> list[Any]:  # noqa: ANN401 - any JSON
    """Return the values at a path. Raises `ValueError` for a wrong path."""
    found = [item]
    for step in parse_path(text):
        found = [value for one in found for value in step(one)]
    return found


def _step(found: re.Match[str]) -> Step:
    if found["field"]:
        return _condition(found)
    number = found["number"]
    if number == "*":
        return lambda value: value.values() if isinstance(value, dict) else _items(value)
    if number is not None:
        place = int(number)
        return lambda value: _items(value)[place : place + 1 or None]
    name = re.sub(r"\\(.)", r"\1", found["name"] or found["quoted"])
    return lambda value: (value[name],) if isinstance(value, dict) and name in value else ()


def _items(value: Any) -> list[Any]:  # noqa: ANN401 - any JSON
    return value if isinstance(value, list) else []


def _condition(found: re.Match[str]) -> Step:
    field, text = found["field"], found["value"]
    if text is None:
        return lambda value: [one for one in _items(value) if find_values(one, field)]
    wanted = re.sub(r"\\(.)", r"\1", text[1:-1]) if text[0] in "'\"" else json.loads(text)
    compare = _OPERATORS[found["operator"]]

    def matches(item: Any) -> bool:  # noqa: ANN401 - any JSON
        try:
            return any(compare(value, wanted) for value in find_values(item, field))
        except TypeError:
            return False

    return lambda value: [one for one in _items(value) if matches(one)]
