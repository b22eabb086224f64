"""Completes the commands, options and choices that a command line's command declares."""

from collections.abc import Iterator, Mapping, Sequence

from cyclopts import App, Argument

from decube.cli.parsing.groups import split_command, subcommands


def declared_candidates(
    root: App, summaries: Mapping[str, str], words: Sequence[str]
) -> list[tuple[str, str]]:
    """Return candidates for the last word, which is unfinished, with their descriptions.

    `summaries` describes the commands of `root`, so that they need not be imported.
    """
    *complete, current = words or [""]
    if "--" in complete:
        return []
    command, rest = _find_command(root, complete[1:] if complete[:1] == ["help"] else complete)
    declared = command.assemble_argument_collection() if command.default_command else ()
    arguments = [argument for argument in declared if not argument.children]
    with_value = {
        name: argument
        for argument in arguments
        for name in argument.parameter.name or ()
        if name.startswith("-") and not argument.is_flag()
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
        positional = [argument for argument in arguments if argument.index is not None]
        candidates = _choices(positional[given : given + 1])
        if not rest:
            candidates += summaries.items() if command is root else _summaries(command, current)
    return [candidate for candidate in candidates if candidate[0].startswith(current)]


def _find_command(root: App, words: Sequence[str]) -> tuple[App, list[str]]:
    """Like `split_command`, but skip options with one value that precede a subcommand."""
    command, rest = split_command(root, words)
    while rest and rest[0].startswith("-") and command.default_command is None:
        length = 1 if "=" in rest[0] else 2
        if len(rest) < length:
            break
        command, rest = split_command(command, rest[length:])
    return command, rest


def _summaries(group: App, prefix: str) -> Iterator[tuple[str, str]]:
    """Only those with the prefix, because a summary can need an import. Aliases are left out."""
    names: dict[int, str] = {}
    for name in subcommands(group):
        if name.startswith(prefix):
            names.setdefault(id(group[name]), name)
    for name in names.values():
        yield name, " ".join(group[name].help.partition("\n\n")[0].split())


def _flags(arguments: Sequence[Argument]) -> Iterator[tuple[str, str]]:
    for argument in arguments:
        if argument.show:
            description = " ".join((argument.parameter.help or "").split())
            names = argument.parameter.name or ()
            yield from ((name, description) for name in names if name.startswith("-"))
            yield from ((name, "") for name in argument.negatives)
    yield "--help", "Show the help."


def _choices(arguments: Sequence[Argument]) -> list[tuple[str, str]]:
    return [(choice, "") for argument in arguments for choice in argument.get_choices() or ()]
