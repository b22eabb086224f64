"""Writes a run's command for a kubelet, which replaces `$(NAME)` with that variable. No I/O.

An argument that is only a reference keeps that meaning: its value cannot become more than this
argument. Any other one is escaped, because it would make a parameter part of a script.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator, Sequence

_REFERENCE: Final = re.compile(r"\$\(([A-Za-z_][A-Za-z0-9_]*)\)")
_SHELL: Final = re.compile(r"(?:a|ba|c|da|fi|hu|k|mk|rba|tc|ya|z)?sh")
_SHELL_LAUNCHERS: Final = frozenset({"flock", "runuser", "script", "su"})
"""Programs that pass the value of `-c` to a shell, also after other operands."""
_SCRIPT_OPTION: Final = re.compile(r"-[A-Za-z]*c[A-Za-z]*|--command")
_OPTION_WITH_VALUE: Final = re.compile(r"[-+][A-Za-z]*[oO]|--rcfile|--init-file")


def command_for_kubelet(command: Sequence[str]) -> list[str]:
    """Return the `command` of a container. The values stay out of it, as they can be secrets."""
    replaced = _replaced_indexes(command)
    return [
        word if index in replaced else word.replace("$", "$$") for index, word in enumerate(command)
    ]


def reference_warnings(command: Sequence[str], variables: Collection[str]) -> Iterator[str]:
    """Yield a warning for each variable to which a reference is not replaced."""
    replaced = _replaced_indexes(command)
    literal = (word for index, word in enumerate(command) if index not in replaced)
    for name in dict.fromkeys(name for word in literal for name in _REFERENCE.findall(word)):
        if name in variables:
            yield (
                f"warning: $({name}) is not replaced inside an argument or a script: "
                f'write "${name}" in a script of `sh -c`'
            )


def _replaced_indexes(command: Sequence[str]) -> set[int]:
    references = {index for index, word in enumerate(command) if _REFERENCE.fullmatch(word)}
    return references - set(_script_indexes(command))


def _script_indexes(command: Sequence[str]) -> Iterator[int]:
    """Yield the positions of shells' scripts. A shell can follow a wrapper such as `env`."""
    is_in_shell = is_in_launcher = wants_script = wants_value = False
    for index, word in enumerate(command):
        program = word.rpartition("/")[2]
        if wants_value:
            wants_value = False
        elif (is_in_shell or is_in_launcher) and word.startswith(("-", "+")):
            wants_script |= bool(_SCRIPT_OPTION.fullmatch(word))
            wants_value = is_in_shell and bool(_OPTION_WITH_VALUE.fullmatch(word))
        elif wants_script:
            yield index
            is_in_shell = is_in_launcher = wants_script = False
        else:
            is_in_shell = bool(_SHELL.fullmatch(program))
            is_in_launcher |= program in _SHELL_LAUNCHERS
