"""The local volumes of a cluster: those that have a PersistentVolume, and the orphans."""

from typing import Final, NamedTuple

from decube.client.kubernetes.client import KubernetesClient
from decube.client.kubernetes.resource import Object, Resource
from decube.kit.errors import Invalid, NotFound
from decube.parts.orchestrator.model.local_volumes import (
    DirectoryState,
    VolumeRecord,
    is_deletion_requested,
    is_local,
    local_volume_metadata,
    local_volume_source,
    node_of_volume,
    orphans_of,
    record_of,
    state_of,
)

VOLUMES: Final = Resource("v1", "persistentvolumes")
CLAIMS: Final = Resource("v1", "persistentvolumeclaims")
_NODES: Final = Resource("v1", "nodes")
_UNKNOWN_SIZE: Final = "1Gi"
"""Local volumes have no quota, so the size only informs."""


class LocalVolume(NamedTuple):
    """A directory on a node. `volume` is its PersistentVolume; an orphan has none."""

    name: str
    node: str
    record: VolumeRecord
    volume: Object | None

    @property
    def is_bound(self) -> bool:
        """Whether a claim has it."""
        return self.volume is not None and self.volume["status"].get("phase") == "Bound"

    @property
    def status(self) -> str:
        """`Orphaned`, `Deleting`, `Missing`, or the phase of its PersistentVolume."""
        if self.volume is None:
            return "Orphaned"
        if is_deletion_requested(self.volume):
            return "Deleting"
        if state_of(self.volume) == DirectoryState.MISSING:
            return "Missing"
        return str(self.volume["status"].get("phase", "Pending"))

    def new_volume(self, policy: str) -> Object:
        """Return a PersistentVolume for an orphan."""
        return {
            "metadata": local_volume_metadata(
                self.node, self.name, DirectoryState.PRESENT, self.record.generation
            ),
            "spec": {
                "capacity": {"storage": self.record.capacity or _UNKNOWN_SIZE},
                "accessModes": self.record.access_modes or ["ReadWriteOnce"],
                "storageClassName": self.record.storage_class or "local",
                "persistentVolumeReclaimPolicy": policy,
                **local_volume_source(self.node, self.name),
            },
        }


async def read_inventory(api: KubernetesClient) -> list[LocalVolume]:
    """Return all local volumes, by node and name. Raises `DecubeError`."""
    volumes, _ = await api.list(VOLUMES, {})
    nodes, _ = await api.list(_NODES, {})
    found = [
        LocalVolume(volume["metadata"]["name"], node_of_volume(volume), record_of(volume), volume)
        for volume in filter(is_local, volumes)
    ]
    # An agent reports an adoption a moment later, and not at all one by a hand-written volume.
    used = {(node_of_volume(volume), _directory_name(volume)) for volume in volumes}
    for node in nodes:
        node_name = node["metadata"]["name"]
        found += (
            LocalVolume(name, node_name, record, None)
            for name, record in orphans_of(node).items()
            if used.isdisjoint({(node_name, name), ("", name)})
        )
    return sorted(found, key=lambda local: (local.node, local.name))


async def find_volume(api: KubernetesClient, name: str, node: str = "") -> LocalVolume:
    """Return the local volume with a name. Raises `DecubeError`."""
    inventory = await read_inventory(api)
    found = [local for local in inventory if local.name == name and node in ("", local.node)]
    if not found:
        raise NotFound(f"there is no local volume {name}", hint="see `decube volumes list`")
    if len(found) > 1:
        nodes = ", ".join(local.node for local in found)
        raise Invalid(f"several nodes have {name}: {nodes}", field="node", hint="add --node")
    return found[0]


def _directory_name(volume: Object) -> str:
    source = volume["spec"].get("local") or volume["spec"].get("hostPath") or {}
    return str(source.get("path", "")).rstrip("/").rpartition("/")[2]
