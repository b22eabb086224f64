"""Commands of probes and hooks whose words are in variables of their container.

Whoever may view a pod reads these commands, and Kubernetes fills in no Secret there. So a shell
does. The agent knows this form, and runs it without the shell, which an image may lack.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Sequence

VARIABLE_PREFIX: Final = "COMPOSE_VALUE_"
_SHELL: Final = ("/bin/sh", "-c")
_SCRIPT: Final = re.compile(rf'exec( "\${VARIABLE_PREFIX}\d+")+')


def hidden_command(variables: Sequence[str]) -> list[str]:
    """Return the command whose words are the values of these variables."""
    return [*_SHELL, "exec" + "".join(f' "${name}"' for name in variables)]


def variables_of_command(command: Sequence[str]) -> list[str]:
    """Reverse `hidden_command`. Any other command has no variables."""
    if tuple(command[:-1]) != _SHELL or not _SCRIPT.fullmatch(command[-1]):
        return []
    return [word.strip('"$') for word in command[-1].split()[1:]]
