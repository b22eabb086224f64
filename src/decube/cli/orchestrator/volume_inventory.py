"""Lists the local volumes of a cluster: PersistentVolumes and orphaned directories."""

from typing import NamedTuple

from decube.client.kubernetes.client import KubernetesClient
from decube.kit.errors import Conflict, Invalid, NotFound
from decube.kube.api import PersistentVolume
from decube.kube.kinds import NODES, PERSISTENT_VOLUMES
from decube.kube.local_volumes import (
    OnDiskVolumeRecord,
    VolumeDirectoryState,
    is_local_path_volume,
    is_local_pv_data_deletion_requested,
    node_name_of_local_volume,
    orphaned_volume_directories,
    to_on_disk_volume_record,
    to_persistent_volume,
    volume_directory_state,
)
from decube.kube.metadata import name_of
from decube.kube.replicated_volumes import is_copy
from decube.kube.volume_kinds import kind_on_node


class LocalVolume(NamedTuple):
    """A directory on a node. `volume` is its PersistentVolume; an orphan has none."""

    name: str
    node: str
    record: OnDiskVolumeRecord
    volume: PersistentVolume | None

    @property
    def is_bound(self) -> bool:
        """Whether the volume is bound to a PersistentVolumeClaim."""
        return self.volume is not None and self.volume["status"].get("phase") == "Bound"

    @property
    def status(self) -> str:
        """`Orphaned`, `Deleting`, `Missing`, `Copy`, or the phase of its PersistentVolume."""
        if self.volume is None:
            return "Orphaned"
        if is_local_pv_data_deletion_requested(self.volume):
            return "Deleting"
        if volume_directory_state(self.volume) == VolumeDirectoryState.MISSING:
            return "Missing"
        if is_copy(self.volume):
            return "Copy"
        return str(self.volume["status"].get("phase", "Pending"))

    @property
    def kind(self) -> str:
        """How its node stores it. Before the first use, how the node is going to."""
        if self.volume and volume_directory_state(self.volume) == VolumeDirectoryState.PRESENT:
            return str(kind_on_node(self.volume))
        return str(self.record.kind)

    def to_persistent_volume(self, policy: str) -> PersistentVolume:
        """Build a PersistentVolume for an orphaned volume directory."""
        state = VolumeDirectoryState.PRESENT
        return to_persistent_volume(self.name, self.node, self.record, policy, state)


async def read_inventory(api: KubernetesClient) -> list[LocalVolume]:
    """Return all local volumes, by node and name. Raises `DecubeError`."""
    volumes, _ = await api.list(PERSISTENT_VOLUMES, {})
    nodes, _ = await api.list(NODES, {})
    inventory = [
        LocalVolume(
            name_of(volume),
            node_name_of_local_volume(volume),
            to_on_disk_volume_record(volume),
            volume,
        )
        for volume in filter(is_local_path_volume, volumes)
    ]
    # A node's list of orphans lags after an adoption, and ignores hand-written volumes.
    used = {(node_name_of_local_volume(volume), _directory_name(volume)) for volume in volumes}
    for node in nodes:
        node_name = name_of(node)
        inventory += (
            LocalVolume(name, node_name, record, None)
            for name, record in orphaned_volume_directories(node).items()
            if used.isdisjoint({(node_name, name), ("", name)})
        )
    return sorted(inventory, key=lambda local: (local.node, local.name))


async def find_volume(api: KubernetesClient, name: str, node: str = "") -> LocalVolume:
    """Return the local volume with a name. Raises `DecubeError`.

    An orphan is rejected while another node's PersistentVolume has its name, as after a rename.
    """
    inventory = await read_inventory(api)
    matches = [local for local in inventory if local.name == name and node in ("", local.node)]
    if not matches:
        raise NotFound(f"there is no local volume {name}", hint="see `decube volumes list`")
    if len(matches) > 1:
        nodes = ", ".join(local.node for local in matches)
        raise Invalid(f"several nodes have {name}: {nodes}", field="node", hint="add --node")
    for other in inventory:
        if other.name == name and other.volume is not None and other is not matches[0]:
            raise Conflict(
                f"the PersistentVolume {name} still belongs to the node {other.node}",
                hint="to move it, scale its workload to zero, set its reclaim policy to Retain, "
                "delete its claim and the PersistentVolume, and run `decube volumes adopt`",
            )
    return matches[0]


def _directory_name(volume: PersistentVolume) -> str:
    spec = volume["spec"]
    path = spec.get("local", {}).get("path") or spec.get("hostPath", {}).get("path", "")
    return path.rstrip("/").rpartition("/")[2]
