"""The types `Object` and `JSONPatch` in expressions that change objects.

CEL's library has no types without a schema, so an expression is rewritten: `Object{spec: a}`
becomes a map with the name of its type under a key that no field can have. To check the type of an
expression, the outer values become calls of functions that return these types.
"""

from __future__ import annotations

import re
from typing import Any, Final, Literal

Wanted = Literal["", "Object", "list(JSONPatch)"]
"""The type that an expression must have, "" for any."""
OBJECT: Final = "Object"
PATCHES: Final = "list(JSONPatch)"
_TYPE: Final = "="
_TOKEN: Final = re.compile(
    r'''(?P<text>[rR]"[^"]*"|[rR]'[^']*'|"""(?:\\.|[^\\])*?"""|\'\'\'(?:\\.|[^\\])*?\'\'\''''
    r"""|"(?:\\.|[^"\\])*"|'(?:\\.|[^'\\])*'|//[^\n]*)"""
    r"|(?<![\w.])(?P<type>Object(?:\.\w+)*|JSONPatch)\s*\{"
    r"|(?P<name>(?<![\w.])[A-Za-z_]\w*|`[^`]+`)"
    r"|(?P<mark>[\[({,})\]])",
    re.DOTALL,
)


def rewritten(expression: str, *, is_checked: bool = False) -> str:
    """Return an expression without these types; `is_checked`: with functions for them."""
    pieces, place = [], 0
    open_types: list[bool] = []
    is_field = False
    for token in _TOKEN.finditer(expression):
        found = token[0]
        if name := token["type"]:
            maker = name if is_checked and "." not in name else "dyn"
            found = f'{maker}({{"{_TYPE}": dyn("{name}"), '
            open_types.append(True)
            is_field = True
        elif token["name"] and is_field:
            found, is_field = f'"{found.strip("`")}"', False
        elif mark := token["mark"]:
            if mark in "[({":
                open_types.append(False)
            elif mark in "])}" and open_types and open_types.pop():
                found = "})"
            is_field = mark == "," and bool(open_types) and open_types[-1]
        pieces += [expression[place : token.start()], found]
        place = token.end()
    return "".join([*pieces, expression[place:]])


def untyped(value: Any, path: str) -> Any:  # noqa: ANN401 - any JSON
    """Return a value without the names of types. Raises `TypeError` if one is not `path`.

    The type of the field `spec` is `Object.spec`, and that of its field `template` is
    `Object.spec.template`, also in lists.
    """
    if isinstance(value, list):
        return [untyped(one, path) for one in value]
    if not isinstance(value, dict):
        return value
    name = value.get(_TYPE)
    if name is None:
        return {key: untyped(one, path) for key, one in value.items()}
    if name != path:
        raise TypeError(
            f'type mismatch: unexpected type name "{name}", expected "{path}", which matches field '
            "name path from root Object type"
        )
    return {key: untyped(one, f"{path}.{key}") for key, one in value.items() if key != _TYPE}
