"""What the fences of a node need of its agent."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.agent.api_servers import ApiServerAddressTracker
    from decube.agent.events import NodeEventRecorder
    from decube.agent.node_addresses import NodeAddressTracker
    from decube.agent.node_state.problems import NodeProblemTracker
    from decube.cri.client import ContainerRuntime
    from decube.kit.clock import Clock


@dataclass(frozen=True, kw_only=True)
class FenceNeeds:
    """`wake_worker` requests a sync of the pod with a uid."""

    node: str
    runtime: ContainerRuntime
    runtime_name: str
    servers: ApiServerAddressTracker
    addresses: NodeAddressTracker
    problems: NodeProblemTracker
    events: NodeEventRecorder
    clock: Clock
    wake_worker: Callable[[str], None]
