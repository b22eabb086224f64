"""What alerts need from their server."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

    from decube.config.settings import Settings
    from decube.keyring.service import Keyring
    from decube.serving.node_info import NodeInfo
    from decube.serving.problem_source import ProblemSource
    from decube.store.protocol import Store

_ROUNDS_PER_DELAY: Final = 18
_ROUND_S_MIN: Final = 0.25
_ROUND_S_MAX: Final = 10.0
"""A server whose store has stopped exits after a minute, and must have sent that before."""


@dataclass(frozen=True, slots=True, kw_only=True)
class AlertsNeeds:
    """`is_stopping` returns whether the embedded store has stopped after an IO error.

    `own_sources` loads the sources that only alerts evaluate. It blocks.
    """

    settings: Settings
    store: Store
    keyring: Keyring
    data_directory: Path
    node_info: Callable[[], NodeInfo]
    is_stopping: Callable[[], bool]
    has_access_control: Callable[[], bool]
    own_sources: Callable[[], list[ProblemSource]]

    @property
    def round_s(self) -> float:
        """The pause between two rounds."""
        round_s = self.settings.alerts.delay.seconds / _ROUNDS_PER_DELAY
        return min(max(round_s, _ROUND_S_MIN), _ROUND_S_MAX)
