"""Declares commands, in the terms of cyclopts but without importing it.

A command is a function. Its docstring is its help, its keyword-only parameters are options, and the
others are positional arguments. A dataclass marked `Parameter(name="*")` is a set of options.
"""

import importlib
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any, Final, NamedTuple, TypedDict, TypeVar, Unpack, overload

HELP_FLAGS: Final = ("--help", "-h")
Function = Callable[..., object]
FunctionT = TypeVar("FunctionT", bound=Function)
ClassT = TypeVar("ClassT", bound=type)


class ParameterSettings(TypedDict, total=False):
    """What a parameter declares in addition to its name, type and default."""

    name: str | Sequence[str]
    help: str
    group: str
    """The title of its panel in the help."""
    env_var: str
    negative: tuple[()]
    """Omits the flag `--no-NAME` of a boolean, or `--empty-NAME` of a tuple."""
    allow_leading_hyphen: bool
    allow_any_encoding: bool
    """Accepts text that is not UTF-8."""
    allow_empty: bool
    """Accepts "" for a text or path, where it has a meaning of its own."""
    converter: Callable[[str], object]
    """Raises `ValueError` with the reason, as does `validator`."""
    validator: Callable[[Any], None]
    show: bool
    show_default: bool


class Parameter:
    """The settings of a parameter, inside `Annotated` or as the decorator of a dataclass."""

    def __init__(self, **settings: Unpack[ParameterSettings]) -> None:
        self.settings = settings

    def __call__(self, options: ClassT) -> ClassT:
        """Apply the settings to every parameter of this class and of its subclasses."""
        options.parameter_marks = (*getattr(options, "parameter_marks", ()), self)  # type: ignore[attr-defined]
        return options


class Subcommand(NamedTuple):
    """An entry in the list of a group's commands."""

    target: "App | str"
    """The command, or `MODULE:ATTRIBUTE` of a function or `App` that is imported when needed."""
    aliases: tuple[str, ...] = ()
    group: str = ""
    """The title of its panel in the help. Commands without one are listed alphabetically."""
    summary: str = ""
    """A copy of the command's summary, with which help lists it without importing it."""


class App:
    """A command, a group of commands, or both."""

    def __init__(self, *, name: str, help: str = "") -> None:  # noqa: A002 - as in `Parameter`
        self.name = name
        self.default_command: Function | None = None
        self.subcommands: dict[str, Subcommand] = {}
        self._help = help

    @property
    def help(self) -> str:
        """The summary, a blank line and the description; by default the function's docstring."""
        return self._help or (self.default_command and self.default_command.__doc__) or ""

    @property
    def summary(self) -> str:
        """The first paragraph of the help, as one line."""
        return " ".join(self.help.partition("\n\n")[0].split())

    def default(self, function: FunctionT) -> FunctionT:
        """Register the function that runs if no subcommand is named."""
        self.default_command = function
        return function

    @overload
    def command(self, target: "App | str", /, *, name: str = "") -> None: ...
    @overload
    def command(self, target: FunctionT, /, *, name: str = "") -> FunctionT: ...
    @overload
    def command(
        self, target: None = None, /, *, name: str = "", alias: str = ""
    ) -> Callable[[FunctionT], FunctionT]: ...
    def command(
        self, target: "App | str | Function | None" = None, /, *, name: str = "", alias: str = ""
    ) -> object:
        """Register a function, an `App`, or `MODULE:ATTRIBUTE` with a name. Also a decorator."""

        def register(given: App | str | Function) -> object:
            command = given if isinstance(given, str) else _as_app(given, name)
            key = name if isinstance(command, str) else name or command.name
            self._add(key, Subcommand(command, (alias,) if alias else ()))
            return given

        return register if target is None else register(target)

    def add_groups(
        self, package: str, groups: Mapping[str, Mapping[str, str | tuple[str, str]]]
    ) -> None:
        """Register commands without importing them; help keeps the order of `groups`.

        `groups` maps a title to names and their targets below `package`: `MODULE:ATTRIBUTE`, or
        `MODULE` for its `app`. A target can be paired with its summary.
        """
        for title, commands in groups.items():
            for name, entry in commands.items():
                target, summary = (entry, "") if isinstance(entry, str) else entry
                path = f"{package}.{target}{'' if ':' in target else ':app'}"
                self._add(name, Subcommand(path, group=title, summary=summary))

    def split(self, arguments: Sequence[str]) -> tuple["App", list[str]]:
        """Return the command or group that the first arguments name, and the other arguments."""
        app, rest = self, list(arguments)
        while rest and rest[0] in app:
            app = app[rest.pop(0)]
        return app, rest

    def __iter__(self) -> Iterator[str]:
        for name, subcommand in self.subcommands.items():
            yield from (name, *subcommand.aliases)

    def __getitem__(self, word: str) -> "App":
        for name, (target, aliases, *_) in self.subcommands.items():
            if word in (name, *aliases):
                return target if isinstance(target, App) else _as_app(_import(target), name)
        raise KeyError(word)

    def _add(self, name: str, subcommand: Subcommand) -> None:
        if not name or name in self:
            raise ValueError(f"a command of `{self.name}` needs a name of its own, not {name!r}")
        self.subcommands[name] = subcommand


def _as_app(target: App | Function, name: str) -> App:
    if isinstance(target, App):
        return target
    app = App(name=name or target.__name__.replace("_", "-").strip("-"))
    app.default(target)
    return app


def _import(path: str) -> App | Function:
    module, _, attribute = path.partition(":")
    target: App | Function = getattr(importlib.import_module(module), attribute)
    return target
