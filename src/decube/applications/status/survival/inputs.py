"""What a verdict is derived from. It is read with the server's permissions."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, NamedTuple

from decube.kube.lost_nodes.timing import can_be_witness
from decube.kube.lost_nodes.verdict import WITNESSES_MIN
from decube.kube.nodes import is_node_ready

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping, Sequence

    from decube.applications.placement.replicas import Replicas
    from decube.applications.status.services import ObservedApplication
    from decube.kube.api import Node, PersistentVolume, PersistentVolumeClaim
    from decube.kube.metadata import ObjectKey
    from decube.kube.placement.simulation import Simulation


class Volume(NamedTuple):
    """A claim that the application mounts, with its PersistentVolume once it is bound."""

    claim: PersistentVolumeClaim
    volume: PersistentVolume | None


class EntryPoint(NamedTuple):
    """A published port or a domain. `subject` is its service, or its host name."""

    subject: str
    addresses: Sequence[str]
    is_virtual: bool = False
    proxy_nodes: Collection[str] = ()
    """Those with a ready pod of the ingress controller, if they are known."""


@dataclass(frozen=True, kw_only=True)
class SurvivalInputs:
    """An application and its cluster. A machine has the name of its node, or else of its server."""

    observed: ObservedApplication
    replicas: Sequence[Replicas]
    nodes: Mapping[str, Node]
    node_timeout_s: float
    unready_services: Collection[str] = ()
    essential_servers: Collection[str] = ()
    """The machines without any one of which the control plane stops."""
    servers_needed: int = 2
    server_machines: Collection[str] = ()
    volumes: Mapping[str, Volume] = field(default_factory=dict)
    """By the name of the claim."""
    copy_nodes: Mapping[ObjectKey, str] = field(default_factory=dict)
    """By claim, of the whole cluster: other applications' pods also need room beside a copy."""
    entry_points: Sequence[EntryPoint] = ()
    simulation: Simulation | None = None
    exceeded_quota: str = ""

    def has_witnesses(self, machine: str) -> bool:
        """Return whether other nodes would confirm the loss of a machine within seconds."""
        ready = [
            name for name, node in self.nodes.items() if name != machine and is_node_ready(node)
        ]
        witnesses = {name for name in ready if can_be_witness(self.nodes[name])}
        leaders = set(self.server_machines) - {machine}
        return len(witnesses) >= WITNESSES_MIN or (
            len(ready) == 1 and witnesses == leaders != set()
        )

    @property
    def advice_on_servers(self) -> str:
        """What would let the control plane outlive any machine."""
        if self.servers_needed > 1:
            return "bring back the servers that are down, which `decube cluster status` shows"
        return "run three servers: `decube manual three-machines`"
