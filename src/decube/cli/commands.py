"""Finds the command of a command line, and runs it or prints its help."""

from collections.abc import Sequence
from typing import Final

from cyclopts import App, CycloptsError

from decube.cli.client_package import reject_server_command
from decube.cli.command_list import app, create_app
from decube.cli.parsing.child_process import Service
from decube.cli.parsing.groups import split_command, subcommands
from decube.kit.errors import DecubeError, Invalid

LEADING_OPTIONS: Final = (
    "--address",
    "--timeout",
    "--cacert",
    "--cert",
    "--key",
    "--token-file",
    "--endpoints",
    "--namespace",
    "-n",
    "--output",
    "-o",
)
"""Options with one value that can be written before the command, as in kubectl."""


def run_command(arguments: Sequence[str]) -> int:
    """Parse and run a command; return its exit code. Raises `DecubeError`."""
    arguments = move_options_after_subcommand(arguments)
    reject_server_command(arguments)
    reject_unknown_command(arguments)
    try:
        result = _parse_and_run(arguments)
    except DecubeError as error:
        from decube.cli.other_meanings import add_pointer_for_arguments

        add_pointer_for_arguments(error, arguments)
        raise
    return result if isinstance(result, int) else 0


def parse_service(arguments: Sequence[str]) -> Service | None:
    """Return the service that a command line starts; run no other command. Raises parse errors."""
    arguments = move_options_after_subcommand(arguments)
    function, bound, _ = app.parse_args(arguments, exit_on_error=False, print_error=False)
    is_service = function.__annotations__.get("return") is Service
    return function(*bound.args, **bound.kwargs) if is_service else None


def _parse_and_run(arguments: Sequence[str]) -> object:
    words = [word for word in arguments if word not in app.help_flags]
    if words in ([], ["--all"]):
        return _print_help(create_app(summaries_only=True, daily_only=not words), [])
    root = app if words[0] in app else create_app(summaries_only=True)
    try:
        function, bound, _ = root.parse_args(arguments, exit_on_error=False, print_error=False)
    except CycloptsError as error:
        from decube.cli.usage_errors import report_usage_error

        return report_usage_error(error)
    if function == root.help_print:
        return _print_help(root, words)
    if list(arguments[:1]) == ["run"]:
        _reject_option_after_image(arguments, bound.args[1:])
    result = function(*bound.args, **bound.kwargs)
    return result.run() if isinstance(result, Service) else result


def _reject_option_after_image(words: Sequence[str], container_arguments: Sequence[str]) -> None:
    """Raise `Invalid` for a misspelled option of `run`, which the container would otherwise get."""
    after_delimiter = len(words) - words.index("--") - 1 if "--" in words else 0
    if len(container_arguments) > after_delimiter and container_arguments[0].startswith("-"):
        raise Invalid(
            f'unknown option "{container_arguments[0]}"',
            hint="`decube run --help` lists what it accepts; arguments of the container stand "
            "after --; `decube jobs run NAME` runs a job",
        )


def _print_help(root: App, words: Sequence[str]) -> int:
    command, _ = split_command(root, words)
    for name in subcommands(command):
        command[name]  # cyclopts lists a command without its summary until it is imported
    # rich itself would end the process with exit code 1 if the reader has closed the pipe.
    console = root.console
    with console.capture() as captured:
        root.help_print(words, console=console)
    print(captured.get(), end="")
    return 0


def reject_unknown_command(arguments: Sequence[str]) -> None:
    """Raise `Invalid` with the nearest command, if a word stands where a command must be."""
    group, rest = split_command(app, arguments)
    if not rest or rest[0].startswith("-") or not subcommands(group):
        return
    if any(flag in rest for flag in app.help_flags):
        return
    if group.default_command is not None and any(
        argument.index is not None for argument in group.assemble_argument_collection()
    ):
        return
    from decube.cli.suggestions import suggest_command

    words = arguments[: -len(rest)]
    suggestion = suggest_command(words, rest[0], subcommands(group))
    help_call = ["decube", *words, "--help"] if words else ["decube", "--help", "--all"]
    listing = f"`{' '.join(help_call)}` lists the commands"
    raise Invalid(f'unknown command "{rest[0]}"', hint=suggestion or listing)


def move_options_after_subcommand(arguments: Sequence[str]) -> list[str]:
    """Move options written before the subcommand to after it. Raises `Invalid`."""
    command: list[str] = []
    options: list[str] = []
    rest = list(arguments)
    group = app
    while rest:
        if rest[0] in subcommands(group):
            command.append(rest.pop(0))
            group = group[command[-1]]
        elif rest[0].partition("=")[0] in LEADING_OPTIONS and subcommands(group):
            option = rest.pop(0)
            options.append(option)
            if "=" not in option:
                if not rest:
                    raise Invalid(f"{option} needs a value", field=option)
                options.append(rest.pop(0))
        else:
            break
    if options and not command and not rest:
        raise Invalid(
            f"a command is missing after {options[0]}", hint="`decube --help` lists the commands"
        )
    if rest and not rest[0].startswith("-") and subcommands(group):
        command.append(rest.pop(0))  # an unknown command, which the error must name
    return [*command, *options, *rest] if command else [*rest, *options]
