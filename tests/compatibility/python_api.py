"""Describes the public Python API, `decube.db` and `decube.store.Store`, as plain data.

    python -m tests.compatibility.python_api > tests/compatibility/python_api.json

`test_python_api.py` compares the result with the file, so that no change is made by mistake.
"""

from __future__ import annotations

import inspect
import json
import sys
from typing import TYPE_CHECKING

from decube import db, store
from decube.db import sync

if TYPE_CHECKING:
    from types import ModuleType

Api = dict[str, dict[str, str | list[str]]]


def describe(module: ModuleType) -> dict[str, str | list[str]]:
    """Return the signature of each function, and the bases and methods of each class."""
    return {name: _described(getattr(module, name)) for name in sorted(module.__all__)}


def _described(thing: object) -> str | list[str]:
    if not isinstance(thing, type):
        return _signature(thing) if inspect.isfunction(thing) else str(thing)
    members: dict[str, str] = {}
    for each in reversed(thing.__mro__):
        if each.__module__.startswith("decube."):
            members |= dict.fromkeys(inspect.get_annotations(each), "")
            members |= {name: _signature(member) for name, member in vars(each).items()}
    public = [name + signature for name, signature in members.items() if not name.startswith("_")]
    return [f"class({', '.join(base.__name__ for base in thing.__bases__)})", *sorted(public)]


def _signature(member: object) -> str:
    function = getattr(member, "__func__", member)
    if not inspect.isfunction(function):
        return ""
    is_async = inspect.iscoroutinefunction(function)
    return str(inspect.signature(function)).replace("'", "") + " async" * is_async


def api() -> Api:
    """Describe this source tree."""
    return {module.__name__: describe(module) for module in (db, sync, store)}


if __name__ == "__main__":
    json.dump(api(), sys.stdout, indent=1)
    sys.stdout.write("\n")
