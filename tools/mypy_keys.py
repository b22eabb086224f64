"""A mypy plugin that rejects unknown keys in `typed_dict.get("key")` and `"key" in typed_dict`.

mypy accepts both, because a subtype could have the key. With Kubernetes objects it is a typo, and
`if pod["spec"].get("nodename")` would silently be false.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

from mypy.errorcodes import TYPEDDICT_ITEM
from mypy.plugin import Plugin
from mypy.plugins.common import try_getting_str_literals
from mypy.plugins.default import DefaultPlugin
from mypy.types import TypedDictType, get_proper_type

if TYPE_CHECKING:
    from collections.abc import Callable

    from mypy.plugin import MethodContext
    from mypy.types import Type

    Hook = Callable[[MethodContext], Type]

_METHODS = {
    f"{base}.{method}"
    for base in ("typing.Mapping", "typing._TypedDict", "typing_extensions._TypedDict")
    for method in ("get", "__contains__")
}


class KeysPlugin(Plugin):
    """Checks the key, and leaves the return type to mypy's own hook."""

    def get_method_hook(self, fullname: str) -> Hook | None:
        """Return the hook for the two methods."""
        if fullname not in _METHODS:
            return None
        return partial(_check_key, DefaultPlugin(self.options).get_method_hook(fullname))


def _check_key(default: Hook | None, call: MethodContext) -> Type:
    mapping = get_proper_type(call.type)
    if isinstance(mapping, TypedDictType) and call.args and call.args[0]:
        for key in try_getting_str_literals(call.args[0][0], call.arg_types[0][0]) or ():
            if key not in mapping.items:
                _report(call, f'TypedDict "{mapping.fallback.type.name}" has no key "{key}"')
    return default(call) if default else call.default_return_type


def _report(call: MethodContext, message: str) -> None:
    """Report an error past mypy's filters, which drop those of `__contains__` to try `__iter__`."""
    errors = call.api.msg.errors
    filters, errors._watchers = errors._watchers, []  # noqa: SLF001
    try:
        call.api.fail(message, call.context, code=TYPEDDICT_ITEM)
    finally:
        errors._watchers = filters  # noqa: SLF001


def plugin(_version: str) -> type[Plugin]:
    """Return the plugin: mypy's entry point."""
    return KeysPlugin
