"""Decides whether an option directly after the image of `decube run` is the container's.

Later options always are, as in `decube run busybox sh -c date`, and so is everything after `--`.
"""

import inspect
from collections.abc import Sequence
from typing import Final

from cyclopts import App

from decube.cli.other_meanings import join_hints, pointer_for_command
from decube.cli.terminal.errors import report
from decube.kit.errors import Invalid

_HINT: Final = "arguments of the container stand after --"
_LONG_NAME_LETTERS: Final = 8


def check_first_container_argument(
    command: App, words: Sequence[str], bound: inspect.BoundArguments
) -> None:
    """Warn about such an option. Raises `Invalid` if it is probably meant for `run`."""
    after_delimiter = len(words) - words.index("--") - 1 if "--" in words else 0
    before_delimiter = bound.args[: len(bound.args) - after_delimiter]
    word = "".join(before_delimiter[1:2])
    if not word.startswith("-"):
        return
    names = (name for argument in command.assemble_argument_collection() for name in argument.names)
    if meant := next((name for name in names if _is_misspelling(word, name)), ""):
        raise Invalid(f'unknown option "{word}"', hint=f"did you mean {meant}? Otherwise, {_HINT}")
    hint = join_hints(_HINT, pointer_for_command("run"))
    if bound.arguments.get("image_option"):
        raise Invalid(f'unknown option "{word}"', hint=hint)
    report(f'warning: "{word}" is no option of `decube run`, so the container gets it', hint)


def _is_misspelling(word: str, option: str) -> bool:
    """Return whether they differ by one letter (two in a long name), or by two swapped letters."""
    typed, name = word.partition("=")[0].lstrip("-").lower(), option.lstrip("-")
    if not option.startswith("--") or len(typed) <= 1:
        return False
    letters_max = 2 if len(name) >= _LONG_NAME_LETTERS else 1
    while typed and typed[0] == name[:1]:
        typed, name = typed[1:], name[1:]
    while typed and typed[-1] == name[-1:]:
        typed, name = typed[:-1], name[:-1]
    return max(len(typed), len(name)) <= letters_max or typed == name[::-1]
