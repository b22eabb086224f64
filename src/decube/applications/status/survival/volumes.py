"""What the loss of one machine does to the volumes of an application. It is pure."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.applications.names import SERVICE_LABEL
from decube.applications.status.types import Effect
from decube.cri.image_names import repository_of
from decube.kube.local_volumes import is_local_path_volume, node_name_of_local_volume
from decube.kube.lost_nodes.timing import CUT_OFF_AFTER_S, LOST_AFTER_S
from decube.kube.metadata import labels_of, name_of
from decube.kube.replicated_volumes import MAX_LOSS, STALE_S, copy_status, max_loss_s_of

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from decube.applications.status.survival.inputs import SurvivalInputs, Volume
    from decube.kube.api import PodSpec


def volume_effects(inputs: SurvivalInputs, machine: str) -> Iterator[Effect]:
    """Yield an effect for each volume that is on a machine."""
    for name, volume in inputs.volumes.items():
        if node_of(volume) != machine:
            continue
        subject, copy = f"volume {name}", copy_status(volume.claim)
        if not is_lost_with(volume, machine) and machine in inputs.essential_servers:
            detail = "no server is left to promote its copy"
            yield Effect(subject, "fails", detail, inputs.advice_on_servers)
        elif not is_lost_with(volume, machine):
            yield _judge_loss(subject, _age_s_max(volume, inputs, machine))
        elif copy is not None:
            detail = f"its copy is not current: {copy.message or copy.state.lower()}"
            yield Effect(subject, "fails", detail)
        else:
            yield Effect(subject, "fails", "it is only on this machine", _remedy(name, inputs))


def claim_names_of(spec: PodSpec) -> list[str]:
    """Return the claims that a pod mounts."""
    sources = (volume.get("persistentVolumeClaim") for volume in spec.get("volumes") or ())
    return [source["claimName"] for source in sources if source]


def volumes_of(spec: PodSpec, inputs: SurvivalInputs) -> list[Volume]:
    """Return the volumes that a pod mounts."""
    return [inputs.volumes[name] for name in claim_names_of(spec) if name in inputs.volumes]


def node_of(volume: Volume) -> str:
    """Return the one node that has a volume's files, or ""."""
    return node_name_of_local_volume(volume.volume) if volume.volume else ""


def is_lost_with(volume: Volume, machine: str) -> bool:
    """Return whether a volume is on a machine, and no copy would take over by itself."""
    return node_of(volume) == machine and not node_of_copies([volume])


def node_of_copies(volumes: Sequence[Volume]) -> str:
    """Return the node that has a current copy of each of these volumes, or ""."""
    copies = (copy_status(volume.claim) for volume in volumes)
    nodes = {copy.node if copy and copy.state == "Current" else "" for copy in copies}
    return nodes.pop() if len(nodes) == 1 else ""


def _age_s_max(volume: Volume, inputs: SurvivalInputs, machine: str) -> float:
    """Return how old a copy may be at the power cut, so that no failover waits for a person."""
    noticed_s = LOST_AFTER_S if inputs.has_witnesses(machine) else inputs.node_timeout_s
    return max_loss_s_of(volume.claim) - noticed_s - CUT_OFF_AFTER_S


def _judge_loss(subject: str, age_s_max: float) -> Effect:
    remedy, promote = f"raise its annotation {MAX_LOSS}", "`decube volumes promote`"
    if age_s_max < 0:
        detail = f"its copy waits for {promote}: it loses more than `max-loss`"
        return Effect(subject, "fails", detail, remedy)
    if age_s_max < STALE_S:
        detail = f"its copy may wait for {promote}: it can lose more than `max-loss`"
        return Effect(subject, "unknown", detail, remedy)
    return Effect(subject, "recovers", "its copy takes over, without the last seconds of writes")


def _remedy(name: str, inputs: SurvivalInputs) -> str:
    volume = inputs.volumes[name].volume
    if volume is None or not is_local_path_volume(volume):
        return "use storage that other machines can mount"
    for replicas in inputs.replicas:
        spec = replicas.deployment["spec"]["template"]["spec"]
        if name in claim_names_of(spec) and _is_postgres(spec["containers"][0]["image"]):
            service = labels_of(replicas.deployment).get(
                SERVICE_LABEL, name_of(replicas.deployment)
            )
            return f"give the service {service} `x-decube: {{replicated: true}}`"
    return "give it a copy, with `x-decube: {replicated: true}` on the volume"


def _is_postgres(image: str) -> bool:
    return repository_of(image).endswith("/postgres")
