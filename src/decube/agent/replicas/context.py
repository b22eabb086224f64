"""What replicated volumes need of their node."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable
    from pathlib import Path

    from decube.agent.backups.moves import FindWriters
    from decube.agent.runtime.pauses import PodPauses
    from decube.agent.volumes.local import LocalPathVolumeManager
    from decube.client.kubernetes.client import KubernetesClient
    from decube.kube.api import Pod


@dataclass(frozen=True, kw_only=True)
class ReplicaContext:
    """`data` is the agent's data directory. `is_fenced` gets a pod's uid and a volume's name."""

    api: KubernetesClient
    data: Path
    local: LocalPathVolumeManager
    pauses: PodPauses
    list_pods: Callable[[], Iterable[Pod]]
    find_writers: FindWriters
    is_fenced: Callable[[str, str], bool]

    @property
    def journals(self) -> Path:
        """The directory with the records and the pending changes of copies."""
        return self.data / "replicas"

    @property
    def freezes(self) -> Path:
        """The directory with the records of pauses, which the next agent ends."""
        return self.data / "backups" / "freezes"
