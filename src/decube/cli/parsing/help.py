"""The help of a command: its usage, its description, and panels of commands and arguments."""

import inspect
from collections import defaultdict
from collections.abc import Iterator, Sequence
from typing import Final

from decube.cli.parsing.declarations import App
from decube.cli.parsing.help_layout import Row, Screen, Span
from decube.cli.parsing.signature import NO_DEFAULT, Argument, read_arguments

_FIRST_PANELS: Final = ("Commands", "Arguments", "Parameters")


def format_help(command: App, path: Sequence[str], screen: Screen) -> str:
    """Return the help of the command that the words `path` name."""
    function = command.default_command
    arguments = [] if function is None else read_arguments(function)
    arguments = [argument for argument in arguments if argument.settings.get("show", True)]
    usage = " ".join([*path, *_usage_words(command, arguments)])
    lines = [*screen.paragraph([Span("Usage: ", "bold"), Span(usage, "bold")]), ""]
    details = inspect.cleandoc(command.help).partition("\n\n")[2].strip()
    for line in f"{command.summary}\n\n{details}".strip().split("\n"):
        lines += screen.paragraph([Span(line)])
    lines.append("")
    for title, rows in _panels(command, arguments).items():
        lines += screen.panel(title, rows)
    return "\n".join(lines)


def format_default(value: object) -> str | None:
    """Format an option's default for help; None hides an empty one."""
    return None if value in (None, "", b"", ()) else str(value)


def _usage_words(command: App, arguments: Sequence[Argument]) -> Iterator[str]:
    options = [argument for argument in arguments if not argument.is_positional]
    positional = [argument for argument in arguments if argument.is_positional]
    if command.subcommands:
        yield "COMMAND"
    for option in options:
        if option.is_required:
            yield from (option.names[0], *_value_placeholder(option))
    if not all(option.is_required for option in options):
        yield "[OPTIONS]"
    yield from (_positional_label(argument) for argument in positional if argument.is_required)
    if not all(argument.is_required for argument in positional):
        yield "[ARGS...]" if positional[-1].is_variadic else "[ARGS]"


def _panels(command: App, arguments: Sequence[Argument]) -> dict[str, list[Row]]:
    """Return the rows by title: standard panels, groups of commands, then groups of options."""
    panels: dict[str, list[Row]] = defaultdict(list, {title: [] for title in _FIRST_PANELS})
    for name, entry in command.subcommands.items():
        label = f"{name} ({', '.join(entry.aliases)})" if entry.aliases else name
        summary = entry.summary or command[name].summary
        panels[entry.group or "Commands"].append(Row(label, [Span(summary)]))
    panels["Commands"].sort()
    for argument in sorted(arguments, key=_panel_title):
        row = Row(_label(argument), list(_description(argument)), argument.is_required)
        panels[_panel_title(argument)].append(row)
    return {title: rows for title, rows in panels.items() if rows}


def _panel_title(argument: Argument) -> str:
    has_flag = argument.names[0].startswith("-")
    return argument.settings.get("group", "Parameters" if has_flag else "Arguments")


def _label(argument: Argument) -> str:
    flags = [name for name in argument.names if name.startswith("-")]
    flags.sort(key=lambda flag: not flag.startswith("--"))
    if argument.is_positional:
        return " ".join([_positional_label(argument), *flags])
    return " ".join([*flags, *_value_placeholder(argument), *argument.negative_names])


def _positional_label(argument: Argument) -> str:
    return argument.names[0].lstrip("-").upper()


def _value_placeholder(option: Argument) -> list[str]:
    if option.value_type is bool:
        return []
    name = "CHOICE" if option.choices else option.value_type.__name__.upper()
    return [f"{name}..." if option.is_repeatable else name]


def _description(argument: Argument) -> Iterator[Span]:
    settings, default = argument.settings, argument.parameter.default
    if text := settings.get("help"):
        yield Span(text)
    if argument.choices:
        yield Span(f"[choices: {', '.join(map(str, argument.choices))}]", "grey")
    if variable := settings.get("env_var"):
        yield Span(f"[env var: {variable}]", "grey")
    is_shown = default is not NO_DEFAULT and settings.get("show_default", True)
    if is_shown and (shown := format_default(default)):
        yield Span(f"[default: {shown}]", "grey")
    if argument.is_required:
        yield Span("[required]", "red")
