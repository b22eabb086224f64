"""Predicts when and how containers exit, for a few well-known commands.

It knows `sleep 5`, `true`, `false`, `sh -c 'exit 3'`, and the image `pause`, which never exits.
"""

from __future__ import annotations

import math
import re
import shlex
from typing import TYPE_CHECKING, Final, NamedTuple

if TYPE_CHECKING:
    from decube.kube.api import Container, Pod

SHORT_RUN_S: Final = 1.0
"""How long a command that exits at once runs. A real container takes about as long."""
_SHELLS: Final = ("sh", "bash", "ash")
_UNITS_S: Final = {"": 1, "s": 1, "m": 60, "h": 3600, "d": 86400}
_DURATION: Final = re.compile(r"([0-9]*\.?[0-9]+)([smhd]?)$")


class PredictedContainerExit(NamedTuple):
    """The run time and exit code of a container."""

    after_s: float
    code: int = 0


def predict_pod_exit(pod: Pod) -> PredictedContainerExit | None:
    """Predict a simulated pod's run time and exit code, each the maximum over its containers.

    Returns None if the exit of any container cannot be predicted.
    """
    predictions = [_predict_container_exit(container) for container in pod["spec"]["containers"]]
    exits = [prediction for prediction in predictions if prediction is not None]
    if len(exits) < len(predictions):
        return None
    return PredictedContainerExit(
        max(after_s for after_s, _ in exits), max(code for _, code in exits)
    )


def _predict_container_exit(container: Container) -> PredictedContainerExit | None:
    argv = [*container.get("command", ()), *container.get("args", ())]
    if not argv:
        name = container.get("image", "").partition("@")[0].rpartition("/")[2]
        return PredictedContainerExit(math.inf) if name.partition(":")[0] == "pause" else None
    match argv:
        case [shell, "-c", script] if _basename(shell) in _SHELLS:
            try:
                argv = shlex.split(script)
            except ValueError:
                return None
    return _predict_command_exit(argv)


def _predict_command_exit(argv: list[str]) -> PredictedContainerExit | None:
    match [_basename(path) for path in argv[:1]], argv[1:]:
        case ["true"], []:
            return PredictedContainerExit(SHORT_RUN_S)
        case ["false"], []:
            return PredictedContainerExit(SHORT_RUN_S, 1)
        case ["exit"], [code] if code.isdecimal():
            return PredictedContainerExit(SHORT_RUN_S, int(code) % 256)
        case ["sleep"], ["infinity"]:
            return PredictedContainerExit(math.inf)
        case ["sleep"], [duration] if parsed := _DURATION.match(duration):
            return PredictedContainerExit(max(SHORT_RUN_S, float(parsed[1]) * _UNITS_S[parsed[2]]))
    return None


def _basename(path: str) -> str:
    return path.rpartition("/")[2]
