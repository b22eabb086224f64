"""Rules for the values of all arguments: no empty text, `~` in paths, and UTF-8.

Bytes that are not UTF-8 become lone surrogates, which only the file system accepts. Keys and values
of the store are bytes and stay as they are, and so do paths. Text must not contain them.
"""

import os
import re
from collections.abc import Callable, Sequence
from dataclasses import fields, is_dataclass
from functools import partial
from pathlib import Path
from typing import Final, get_args, get_type_hints

from cyclopts import App, Argument, ArgumentCollection, Parameter, Token, convert

from decube.cli.parsing.paths import parse_path
from decube.kit.errors import Invalid

_UNDECODED: Final = re.compile("[\udc80-\udcff]")

ALLOW_EMPTY: Final = "allow empty"
"""In `Annotated`, accepts "" for a text or path, where it has a meaning of its own."""
ALLOW_ANY_ENCODING: Final = Parameter(validator=())
"""In `Annotated`, accepts text that is not UTF-8."""


def parsed_by(parse: Callable[[str], object]) -> Parameter:
    """Return the settings for one word that `parse` converts. It raises `ValueError`."""
    return Parameter(
        converter=lambda _hint, tokens: parse(tokens[0].value), n_tokens=1, accepts_keys=False
    )


def format_default(value: object) -> str | None:
    """Format an option's default for help; None hides an empty one."""
    return None if value in (None, "", b"", ()) else str(value)


def prepare_conversion(_app: App, _commands: Sequence[str], arguments: ArgumentCollection) -> None:
    """Apply the rules for empty values and paths. cyclopts calls this before it converts values."""
    for argument in arguments:
        for variable in argument.parameter.env_var or ():
            if os.environ.get(variable) == "":
                del os.environ[variable]  # scripts write an empty variable for one that is not set
                argument.tokens = [token for token in argument.tokens if token.source != "env"]
        if argument.tokens and (_is_path(argument) or not allows_empty(argument)):
            checked = Parameter(converter=partial(_convert, argument))
            argument.parameter = Parameter.combine(argument.parameter, checked)


def allows_empty(argument: Argument) -> bool:
    """Return whether "" reaches the conversion. An unset variable must not become `.`, or all."""
    is_plain = _contains(argument.hint, str) or _is_path(argument)
    return not is_plain or _contains(argument.field_info.annotation, ALLOW_EMPTY)


def _is_path(argument: Argument) -> bool:
    return _contains(argument.hint, Path)


def _contains(hint: object, member: object) -> bool:
    return hint is member or any(_contains(part, member) for part in get_args(hint))


def _convert(argument: Argument, hint: type, tokens: Sequence[Token]) -> object:
    if not (all(token.value for token in tokens) or allows_empty(argument)):
        raise ValueError("it is empty")
    if _is_path(argument):
        tokens = [token.evolve(value=str(parse_path(token.value))) for token in tokens]
    return convert(hint, tokens)


def validate_utf8(_hint: object, value: object) -> None:
    """Reject an argument that is not UTF-8. cyclopts calls this validator for every argument.

    Raises `ValueError`, to which cyclopts adds the argument's name, or `Invalid` for a group.
    """
    if is_dataclass(value):
        for option in fields(value):
            if not _is_utf8(getattr(value, option.name)):
                name = _option_name(type(value), option.name)
                raise Invalid(f"the value of {name} is not UTF-8", field=option.name)
    elif not _is_utf8(value):
        raise ValueError("it is not UTF-8")


def _is_utf8(value: object) -> bool:
    values = value if isinstance(value, tuple) else (value,)
    return not any(isinstance(part, str) and _UNDECODED.search(part) for part in values)


def _option_name(group: type, field: str) -> str:
    """Return the name of an option on the command line."""
    _, parameter = Parameter.from_annotation(get_type_hints(group, include_extras=True)[field])
    return next(iter(parameter.name or ()), f"--{field.replace('_', '-')}")
