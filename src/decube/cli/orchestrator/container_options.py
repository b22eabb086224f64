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
_KUBECTL_OPTIONS: Final = frozenset(
    {"--dry-run", "--context", "--as", "--as-group", "--restart", "--rm", "--attach", "-it", "-ti"}
    | {"--stdin", "--tty", "--labels", "--annotations", "--overrides", "--image-pull-policy"}
    | {"--privileged", "--pod-running-timeout"}
)
"""Those of `kubectl run` that decide whether, where and how a pod is created.

Names that servers often have too, such as `--user`, `--server` and `-l`, are left to the container.
"""


def check_first_container_argument(
    command: App, words: Sequence[str], bound: inspect.BoundArguments
) -> None:
    """Warn about such an option. Raises `Invalid` if it is probably meant for `run`."""
    after_delimiter = len(words) - words.index("--") - 1 if "--" in words else 0
    passed = bound.args[1 : len(bound.args) - after_delimiter]
    if not passed or not (word := passed[0]).startswith("-"):
        return
    for option in (argument.partition("=")[0] for argument in passed):
        if option in _KUBECTL_OPTIONS:
            raise Invalid(
                f'unknown option "{option}"',
                hint=f"`kubectl run` has it, and `decube kubeconfig` sets kubectl up; {_HINT}",
            )
    names = (name for argument in command.assemble_argument_collection() for name in argument.names)
    if meant := next((name for name in names if _is_misspelling(word, name)), ""):
        raise Invalid(f'unknown option "{word}"', hint=f"did you mean {meant}? Otherwise, {_HINT}")
    hint = join_hints(_HINT, pointer_for_command("run"))
    if bound.arguments.get("image_option"):
        raise Invalid(f'unknown option "{word}"', hint=hint)
    report(f'warning: "{word}" is no option of `decube run`, so the container gets it', hint)


def _is_misspelling(word: str, option: str) -> bool:
    """Return whether a word is an option with a typo.

    That is one wrong, extra or missing letter, two swapped ones, or two missing from a long name.
    Another first letter makes another word, such as `--sort`.
    """
    typed, name = word.partition("=")[0].lstrip("-").lower(), option.lstrip("-")
    if not option.startswith("--") or len(typed) <= 1 or typed[0] != name[0]:
        return False
    missing_max = 2 if len(name) >= _LONG_NAME_LETTERS else 1
    while typed and typed[0] == name[:1]:
        typed, name = typed[1:], name[1:]
    while typed and typed[-1] == name[-1:]:
        typed, name = typed[:-1], name[:-1]
    if not typed:
        return len(name) <= missing_max
    return max(len(typed), len(name)) == 1 or typed == name[::-1]
