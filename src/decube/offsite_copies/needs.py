"""The dependencies of the copies on other machines."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable
    from pathlib import Path

    from decube.backups.agent_link import AgentLink
    from decube.backups.server.service import BackupService
    from decube.images.server.service import ImageService
    from decube.keyring.service import Keyring
    from decube.orchestrator.part import KubernetesControlPlanePart
    from decube.server_state import NodeState
    from decube.store.protocol import Store


@dataclass(frozen=True, kw_only=True)
class CopiesNeeds:
    """What copies need of their server."""

    node: NodeState
    store: Store
    data_directory: Path
    control_plane: KubernetesControlPlanePart
    keyring: Keyring
    dial: Callable[[str, str], Awaitable[AgentLink | None]]
    backups: Callable[[], BackupService]
    images: Callable[[], ImageService]

    def has_other_machines(self) -> bool:
        """Return whether the agent of another machine is connected."""
        return any(name != self.node.settings.node.id for name in self.control_plane.agents.nodes)
