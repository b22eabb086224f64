"""The functions that expressions have besides those of CEL itself, and the compiler."""

from __future__ import annotations

from functools import cache, lru_cache
from typing import TYPE_CHECKING, Any, Final

import re2
from cel_expr_python import cel
from cel_expr_python.ext import ext_lists, ext_optional, ext_strings

from decube.parts.orchestrator.registry.custom import rule_library
from decube.parts.orchestrator.registry.custom.rule_library import (
    ANY,
    BOOL,
    INT,
    LIST,
    MAP,
    TEXT,
    function,
)

if TYPE_CHECKING:
    from google.protobuf.descriptor_pool import DescriptorPool

_EXPRESSIONS_MAX: Final = 4096
REQUEST: Final = ("object", "oldObject", "request", "params", "namespaceObject", "variables")
"""The variables of expressions about a request."""


@lru_cache(_EXPRESSIONS_MAX)
def compiled(
    expression: str, variables: tuple[str, ...], *, has_types: bool = False
) -> cel.Expression:
    """Compile an expression. Raises `RuntimeError`.

    `has_types`: it has the functions of `patch_types`, which cannot be evaluated.
    """
    return _environment(variables, has_types=has_types).compile(expression)


@cache
def _environment(variables: tuple[str, ...], *, has_types: bool) -> cel.Env:
    types = (
        function(name, cel.Type.AbstractType(name), dict, MAP, is_member=False)
        for name in ("Object", "JSONPatch")
    )
    return environment(dict.fromkeys(variables, ANY), *(types if has_types else ()))


def environment(
    variables: dict[str, cel.Type],
    *functions: cel.FunctionDecl,
    descriptor_pool: DescriptorPool | None = None,
) -> cel.Env:
    """Return a compiler for expressions with these variables, and with further functions."""
    own = [
        function("isSorted", BOOL, lambda items: list(items) == sorted(items), LIST),
        function("sum", ANY, sum, LIST),
        function("min", ANY, min, LIST),
        function("max", ANY, max, LIST),
        function("find", TEXT, _find, TEXT, TEXT),
        function("findAll", LIST, _find_all, TEXT, TEXT),
        function("indexOf", INT, _index, LIST, ANY),
        function("lastIndexOf", INT, _last_index, LIST, ANY),
        function("sets.contains", BOOL, _contains, LIST, LIST, is_member=False),
        function("sets.equivalent", BOOL, _is_equivalent, LIST, LIST, is_member=False),
        function("sets.intersects", BOOL, _intersects, LIST, LIST, is_member=False),
        function("jsonpatch.escapeKey", TEXT, _escape_key, TEXT, is_member=False),
        *rule_library.functions(),
    ]
    # Only an extension can add overloads to the functions of other ones.
    extensions = [ext_strings.ExtStrings(), ext_optional.ExtOptional(), ext_lists.ExtLists()]
    return cel.NewEnv(
        descriptor_pool=descriptor_pool,
        variables=variables,
        extensions=[*extensions, cel.CelExtension("kubernetes", functions=own)],
        functions=list(functions),
    )


def _find(text: str, pattern: str) -> str:
    found = re2.search(pattern, text)
    return found.group() if found else ""


def _index(items: list[Any], wanted: object) -> int:
    return next((place for place, one in enumerate(items) if one == wanted), -1)


def _last_index(items: list[Any], wanted: object) -> int:
    return max((place for place, one in enumerate(items) if one == wanted), default=-1)


def _contains(items: list[Any], others: list[Any]) -> bool:
    return all(one in items for one in others)


def _is_equivalent(items: list[Any], others: list[Any]) -> bool:
    return _contains(items, others) and _contains(others, items)


def _intersects(items: list[Any], others: list[Any]) -> bool:
    return any(one in items for one in others)


def _find_all(text: str, pattern: str) -> list[str]:
    return [found.group() for found in re2.finditer(pattern, text)]


def _escape_key(key: str) -> str:
    return key.replace("~", "~0").replace("/", "~1")
