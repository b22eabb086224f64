"""Expands `~` in the path arguments of all commands, as a shell does not after `--option=`."""

from collections.abc import Callable
from dataclasses import fields, is_dataclass, replace
from pathlib import Path
from typing import Any

from decube.kit.text import expand_home


def call_with_expanded_paths(
    function: Callable[..., object], /, *arguments: object, **options: object
) -> object:
    """Call a command with its parsed arguments."""
    expanded = {name: expand_paths(value) for name, value in options.items()}
    return function(*map(expand_paths, arguments), **expanded)


def expand_paths(value: Any) -> Any:  # noqa: ANN401 - any argument
    """Return an argument or a set of options, with `~` expanded in its paths."""
    if isinstance(value, Path) and str(value).startswith("~"):
        # An unknown `~user` names a file. Absolute, it cannot make `Path.expanduser` raise.
        return expand_home(value).absolute()
    if type(value) is tuple:
        return tuple(map(expand_paths, value))
    if is_dataclass(value) and not isinstance(value, type):
        changes = {field.name: expand_paths(getattr(value, field.name)) for field in fields(value)}
        return replace(value, **changes)
    return value
