"""When the containers of a pod end, for programs whose end is known without running them.

sleep 5, true, false, sh -c 'exit 3', and the image `pause`, which never ends
"""

from __future__ import annotations

import math
import re
import shlex
from typing import TYPE_CHECKING, Final, NamedTuple

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.metadata import Object

MOMENT_S: Final = 1.0
"""How long a short program runs. Real containers need about this time too."""
_SHELLS: Final = ("sh", "bash", "ash")
_UNITS_S: Final = {"": 1, "s": 1, "m": 60, "h": 3600, "d": 86400}
_TIME: Final = re.compile(r"([0-9]*\.?[0-9]+)([smhd]?)$")


class End(NamedTuple):
    """The end of a program."""

    after_s: float
    exit_code: int = 0


def end_of(pod: Object) -> End | None:
    """Return when all containers of a pod have ended, None if that is not known."""
    ends = [_end(container) for container in pod["spec"]["containers"]]
    known = [end for end in ends if end is not None]
    if len(known) < len(ends):
        return None
    return End(max(end.after_s for end in known), max(end.exit_code for end in known))


def _end(container: Object) -> End | None:
    words = [*container.get("command", ()), *container.get("args", ())]
    if not words:
        name = container.get("image", "").partition("@")[0].rpartition("/")[2]
        return End(math.inf) if name.partition(":")[0] == "pause" else None
    match words:
        case [shell, "-c", script] if _name(shell) in _SHELLS:
            try:
                words = shlex.split(script)
            except ValueError:
                return None
    return _end_of_program(words)


def _end_of_program(words: list[str]) -> End | None:
    match [_name(word) for word in words[:1]], words[1:]:
        case ["true"], []:
            return End(MOMENT_S)
        case ["false"], []:
            return End(MOMENT_S, 1)
        case ["exit"], [code] if code.isdecimal():
            return End(MOMENT_S, int(code) % 256)
        case ["sleep"], ["infinity"]:
            return End(math.inf)
        case ["sleep"], [time] if found := _TIME.match(time):
            return End(max(MOMENT_S, float(found[1]) * _UNITS_S[found[2]]))
    return None


def _name(word: str) -> str:
    return word.rpartition("/")[2]
