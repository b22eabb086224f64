"""The interface through which the kubelet API reads the state of the node agent."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from decube.agent.options import AgentOptions
    from decube.agent.pods.context import PodWorkerDependencies
    from decube.agent.pods.manager import PodManager


class KubeletApiDataSources(NamedTuple):
    """The pod manager, runtime, volume manager and agent options that the kubelet API reads."""

    node: PodWorkerDependencies
    pods: PodManager
    options: AgentOptions
