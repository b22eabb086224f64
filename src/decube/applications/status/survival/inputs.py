"""What a verdict is derived from. It is read with the server's permissions."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping, Sequence

    from decube.applications.placement.replicas import Replicas
    from decube.applications.status.services import ObservedApplication
    from decube.kube.api import Node, PersistentVolume, PersistentVolumeClaim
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
    unready_services: Collection[str] = ()
    essential_servers: Collection[str] = ()
    """The machines without any one of which the control plane stops."""
    servers_needed: int = 2
    volumes: Mapping[str, Volume] = field(default_factory=dict)
    """By the name of the claim."""
    entry_points: Sequence[EntryPoint] = ()
    simulation: Simulation | None = None
    exceeded_quota: str = ""

    @property
    def advice_on_servers(self) -> str:
        """What would let the control plane outlive any machine."""
        if self.servers_needed > 1:
            return "bring back the servers that are down, which `decube cluster status` shows"
        return "run three servers: `decube manual three-machines`"
