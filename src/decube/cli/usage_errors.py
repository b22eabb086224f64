"""Words the errors of cyclopts like those of the commands, with the next step."""

from cyclopts import (
    CoercionError,
    CycloptsError,
    MissingArgumentError,
    UnknownOptionError,
    UnusedCliTokensError,
    ValidationError,
)

from decube.cli.other_meanings import join_hints, pointer_for_command
from decube.cli.terminal.errors import BAD_USAGE, report


def report_usage_error(error: CycloptsError) -> int:
    """Report a mistake in the command line, and return the exit code."""
    report(_format_usage_error(error), _hint_for_usage_error(error))
    return BAD_USAGE


def _hint_for_usage_error(error: CycloptsError) -> str:
    command = " ".join(error.command_chain or ())
    hint = f"`{f'decube {command}'.rstrip()} --help` lists what it accepts"
    if isinstance(error, UnusedCliTokensError) and command in ("apply", "diff", "plan"):
        return f"a file or directory stands after -f: `decube {command} -f FILE`"
    # Such as `jobs run --replicas`, which is meant for `run`.
    if isinstance(error, UnknownOptionError) and command in ("jobs run", "jobs logs", "logs"):
        return join_hints(hint, pointer_for_command(command))
    return hint


def _format_usage_error(error: CycloptsError) -> str:
    if isinstance(error, UnusedCliTokensError) and error.unused_tokens:
        return f'unexpected argument "{error.unused_tokens[0]}"'
    # An option has a keyword; without one, the argument itself is missing.
    if isinstance(error, MissingArgumentError) and error.argument and error.keyword is None:
        return f"{error.argument.name} is required"
    if isinstance(error, CoercionError) and error.target_type is bool and error.token:
        flag, value = error.token.keyword, error.token.value
        if error.token.source == "cli":
            return f'{flag} needs no value: write {flag} without "={value}"'
    values = error.argument.value if error.argument else None
    if isinstance(error, ValidationError) and isinstance(values, tuple):
        error.value = " ".join(map(str, values))  # instead of Python's syntax
    text = str(error)
    if isinstance(error, CoercionError) and error.argument and text == error.msg:
        return f"invalid value for {error.argument.name}: {text}"
    return text[:1].lower() + text[1:]
