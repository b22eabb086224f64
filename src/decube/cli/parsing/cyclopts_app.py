"""Translates the declared commands for cyclopts.

Bytes that are not UTF-8 become lone surrogates, which only the file system accepts. Keys and values
of the store are bytes and stay as they are, and so do paths. cyclopts rejects them in text.
"""

import functools
import re
from collections.abc import Container, Sequence
from dataclasses import fields, is_dataclass
from pathlib import Path
from typing import Annotated, Any, Final, get_args, get_type_hints

import cyclopts

from decube.cli.parsing.declarations import HELP_FLAGS, App, Function, ParameterSettings
from decube.cli.parsing.help import format_default
from decube.cli.parsing.paths import parse_path
from decube.cli.parsing.signature import Argument, read_annotations, read_arguments
from decube.kit.errors import Invalid

_UNDECODED: Final = re.compile("[\udc80-\udcff]")


def to_cyclopts(root: App, words: Container[str] | None = None) -> cyclopts.App:
    """Return all commands as an application of cyclopts.

    With the `words` of a command line, commands that they do not name are only listed.
    """
    parser = _translate_app(
        root,
        words,
        default_parameter=cyclopts.Parameter(show_default=format_default, validator=_validate_utf8),
        help_format="plaintext",
        suppress_keyboard_interrupt=False,
    )
    for flag in HELP_FLAGS:
        parser[flag].show = False  # it would be alone in a group "Commands"
    return parser


def _translate_app(app: App, words: Container[str] | None, **options: Any) -> cyclopts.App:  # noqa: ANN401 - of `cyclopts.App`
    parser = cyclopts.App(name=app.name, help=app.help, version_flags=[], **options)
    if app.default_command is not None:
        parser.default(_translate_function(app.default_command))
    groups: dict[str, cyclopts.Group] = {}
    for index, (name, entry) in enumerate(app.subcommands.items()):
        is_named = words is None or any(word in words for word in (name, *entry.aliases))
        command = app[name] if is_named or not entry.summary else App(name=name, help=entry.summary)
        position: dict[str, object] = {}
        if entry.group:
            group = groups.setdefault(entry.group, cyclopts.Group(entry.group, sort_key=index))
            position = {"group": group, "sort_key": index}
        parser.command(_translate_app(command, words, **position), name=name, alias=entry.aliases)
    return parser


def _translate_function(function: Function) -> Function:
    @functools.wraps(function)
    def command(*arguments: object, **options: object) -> object:
        return function(*arguments, **options)

    command.__annotations__ = _translate_annotations(function, read_arguments(function))
    return command


def _translate_annotations(
    owner: Function, arguments: Sequence[Argument], option_set: str = ""
) -> dict[str, object]:
    own = {arg.parameter.name: arg for arg in arguments if arg.option_set == option_set}
    hints: dict[str, object] = {}
    for name, annotation in read_annotations(owner).items():
        hint, conversion = annotation.type, None
        if annotation.is_option_set:
            namespace = {"__annotations__": _translate_annotations(hint, arguments, name)}
            hint = type(hint.__name__, (hint,), namespace)
        elif own[name].value_type is Path or not own[name].allows_empty:
            conversion = cyclopts.Parameter(converter=functools.partial(_convert, own[name]))
        hint = hint | None if annotation.is_optional else hint
        hints[name] = Annotated[hint, conversion, _translate_settings(annotation.settings)]
    return hints


def _convert(argument: Argument, hint: type, tokens: Sequence[cyclopts.Token]) -> object:
    if not (argument.allows_empty or all(token.value for token in tokens)):
        raise ValueError("it is empty")
    if argument.value_type is Path:
        tokens = [token.evolve(value=str(parse_path(token.value))) for token in tokens]
    return cyclopts.convert(hint, tokens)


def _translate_settings(settings: ParameterSettings) -> cyclopts.Parameter:
    options: dict[str, Any] = dict(settings)
    options.pop("allow_empty", None)
    if options.pop("allow_any_encoding", False):
        options["validator"] = ()
    if converter := settings.get("converter"):
        options["converter"] = lambda _hint, tokens: converter(tokens[0].value)
        options |= {"n_tokens": 1, "accepts_keys": False}
    if validator := settings.get("validator"):
        options["validator"] = lambda _hint, value: validator(value)
    return cyclopts.Parameter(**options)


def _validate_utf8(_hint: object, value: object) -> None:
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
    *_, parameter = get_args(get_type_hints(group, include_extras=True)[field])
    return parameter.name[0] if parameter.name else f"--{field.replace('_', '-')}"
