"""Completes the commands, options and choices that a command line's command declares."""

from collections.abc import Iterator, Sequence

from decube.cli.parsing.declarations import App
from decube.cli.parsing.signature import Argument, read_arguments


def declared_candidates(root: App, words: Sequence[str]) -> list[tuple[str, str]]:
    """Return candidates for the last word, which is unfinished, with their descriptions."""
    *complete, current = words or [""]
    if "--" in complete:
        return []
    command, rest = _find_command(root, complete[1:] if complete[:1] == ["help"] else complete)
    function = command.default_command
    arguments = [] if function is None else read_arguments(function)
    with_value = {
        name: argument
        for argument in arguments
        for name in argument.names
        if name.startswith("-") and argument.value_type is not bool
    }
    name, equals, value = current.partition("=")
    if rest and rest[-1] in with_value:
        candidates = _choices([with_value[rest[-1]]])
    elif equals and name in with_value:
        candidates, current = _choices([with_value[name]]), value
    elif current.startswith("-"):
        candidates = list(_flags(arguments))
    else:
        given = sum(
            not word.startswith("-") and before not in with_value
            for before, word in zip(["", *rest], rest, strict=False)
        )
        positional = [argument for argument in arguments if argument.is_positional]
        candidates = _choices(positional[given : given + 1])
        candidates += [] if rest else _subcommands(command, current)
    return [candidate for candidate in candidates if candidate[0].startswith(current)]


def _find_command(root: App, words: Sequence[str]) -> tuple[App, list[str]]:
    """Like `App.split`, but skip options with one value that precede a subcommand."""
    command, rest = root.split(words)
    while rest and rest[0].startswith("-") and command.default_command is None:
        length = 1 if "=" in rest[0] else 2
        if len(rest) < length:
            break
        command, rest = command.split(rest[length:])
    return command, rest


def _subcommands(group: App, prefix: str) -> list[tuple[str, str]]:
    """Only those with the prefix, because a summary can need an import."""
    return [
        (name, entry.summary or group[name].summary)
        for name, entry in group.subcommands.items()
        if name.startswith(prefix)
    ]


def _flags(arguments: Sequence[Argument]) -> Iterator[tuple[str, str]]:
    for argument in arguments:
        if argument.settings.get("show", True):
            description = " ".join(argument.settings.get("help", "").split())
            yield from ((name, description) for name in argument.names if name.startswith("-"))
            yield from ((name, "") for name in argument.negative_names)
    yield "--help", "Show the help."


def _choices(arguments: Sequence[Argument]) -> list[tuple[str, str]]:
    return [(str(choice), "") for argument in arguments for choice in argument.choices]
