"""What the loss of the last server's machine does to fenced pods elsewhere. It is pure.

Other pods run on without a server. A fenced one needs its partner then, which may be that machine.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.applications.status.survival.services import service_of
from decube.applications.status.survival.volumes import volumes_of
from decube.applications.status.types import Effect
from decube.kube.fencing.marks import singleton_of
from decube.kube.nodes import is_node_ready
from decube.kube.replicated_volumes import copy_status

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.applications.status.survival.inputs import SurvivalInputs


def fence_effects(inputs: SurvivalInputs, machine: str) -> Iterator[Effect]:
    """Yield an effect for each service whose fence could close without this machine."""
    if machine not in inputs.essential_servers or machine not in inputs.nodes:
        return
    ready = {name for name, node in inputs.nodes.items() if is_node_ready(node)}
    for replicas in inputs.replicas:
        if not replicas.pods or machine in replicas.per_node:
            continue
        name, pod = service_of(replicas.deployment), replicas.pods[0]
        copies = (copy_status(volume.claim) for volume in volumes_of(pod["spec"], inputs))
        if any(copy and copy.node == machine for copy in copies):
            detail = "it stops, as its machine reaches neither a server nor its volume's copy"
            yield Effect(name, "fails", detail, inputs.advice_on_servers)
        elif singleton_of(pod):
            is_certain = ready - replicas.per_node.keys() == {machine}
            detail = "without a server, a singleton stops if this machine is its fence's partner"
            yield Effect(
                name, "fails" if is_certain else "unknown", detail, inputs.advice_on_servers
            )
