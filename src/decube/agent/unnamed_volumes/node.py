"""What the code of unnamed volumes needs of a node."""

from __future__ import annotations

from typing import TYPE_CHECKING, Protocol

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.agent.events import NodeEventRecorder
    from decube.agent.references import PodReferencedObjectReader
    from decube.agent.volumes.manager import VolumeManager
    from decube.cri.client import ContainerRuntime
    from decube.kit.clock import Clock


class NodeComponents(Protocol):
    """A part of `PodWorkerDependencies`."""

    name: str
    clock: Clock
    runtime: ContainerRuntime
    events: NodeEventRecorder
    references: PodReferencedObjectReader
    volumes: VolumeManager
    wake_worker: Callable[[str], None]
