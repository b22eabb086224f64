"""What a pod wants of a CSI volume, as a function of the objects that describe it."""

from __future__ import annotations

from hashlib import sha256
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from decube.parts.orchestrator.agent.csi.client import KNOWS_WRITERS, SETS_GROUP
from decube.parts.orchestrator.agent.csi.paths import Record
from decube.parts.orchestrator.agent.references import NotConfigured
from decube.parts.orchestrator.model import conditions
from decube.parts.orchestrator.model.quantities import parse_quantity
from decube.parts.orchestrator.model.volumes import attachment_name, requires_attachment
from decube.pb.csi.csi_pb2 import VolumeCapability

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.parts.orchestrator.agent.references import Claimed
    from decube.parts.orchestrator.model.metadata import Object

_MODE = VolumeCapability.AccessMode
_MODES: Final[Mapping[str, _MODE.Mode.ValueType]] = {
    "ReadWriteOnce": _MODE.SINGLE_NODE_WRITER,
    "ReadWriteOncePod": _MODE.SINGLE_NODE_WRITER,
    "ReadOnlyMany": _MODE.MULTI_NODE_READER_ONLY,
    "ReadWriteMany": _MODE.MULTI_NODE_MULTI_WRITER,
}
_EXACT_MODES: Final[Mapping[str, _MODE.Mode.ValueType]] = {
    **_MODES,
    "ReadWriteOnce": _MODE.SINGLE_NODE_MULTI_WRITER,
    "ReadWriteOncePod": _MODE.SINGLE_NODE_SINGLE_WRITER,
}
"""For drivers that distinguish one pod from several on one node."""
_TOKEN_S: Final = 3600
_WAITS_FOR_NODE: Final = ("NodeResizePending", "NodeResizeInProgress")


class Use(NamedTuple):
    """A volume as one pod uses it.

    `source` is the part of an object that names the driver, and the Secrets for the driver's steps
    are given by namespace and name.
    """

    record: Record
    source: Object
    is_read_only: bool
    access_modes: tuple[str, ...] = ("ReadWriteOnce",)
    options: tuple[str, ...] = ()
    stage_secret: tuple[str, str] | None = None
    publish_secret: tuple[str, str] | None = None
    growth_secret: tuple[str, str] | None = None

    @property
    def is_ephemeral(self) -> bool:
        """Whether the volume begins and ends with its pod."""
        return self.record.volume_lifecycle_mode == "Ephemeral"


def use_of_own(pod: Object, volume: Object, driver: Object | None) -> Use:
    """Return the use of a volume that only this pod has. Raises `NotConfigured`."""
    source, uid = volume["csi"], pod["metadata"]["uid"]
    if "Ephemeral" not in _spec(driver).get("volumeLifecycleModes", ()):
        raise NotConfigured(f"the driver {source['driver']} has no volumes for single pods")
    handle = sha256(f"{uid}{volume['name']}".encode()).hexdigest()
    record = Record(
        spec_vol_id=volume["name"],
        volume_handle=f"csi-{handle}",
        driver_name=source["driver"],
        volume_lifecycle_mode="Ephemeral",
    )
    secret = source.get("nodePublishSecretRef")
    return Use(
        record,
        source,
        is_read_only=bool(source.get("readOnly")),
        publish_secret=(pod["metadata"]["namespace"], secret["name"]) if secret else None,
    )


def use_of_claimed(volume: Object, driver: Object | None, node: str, *, is_read_only: bool) -> Use:
    """Return the use of a persistent volume."""
    spec, source = volume["spec"], volume["spec"]["csi"]
    record = Record(
        spec_vol_id=volume["metadata"]["name"],
        volume_handle=source["volumeHandle"],
        driver_name=source["driver"],
        node_name=node,
        attachment_id=attachment_name(source, node) if requires_attachment(driver) else "",
        is_block=spec.get("volumeMode") == "Block",
    )
    return Use(
        record,
        source,
        is_read_only,
        access_modes=tuple(spec.get("accessModes") or ("ReadWriteOnce",)),
        options=tuple(spec.get("mountOptions") or ()),
        stage_secret=_place(source.get("nodeStageSecretRef")),
        publish_secret=_place(source.get("nodePublishSecretRef")),
        growth_secret=_place(source.get("nodeExpandSecretRef")),
    )


def capability(use: Use, abilities: frozenset[int], group: int | None) -> VolumeCapability:
    """Return how a volume is to be mounted."""
    modes = _EXACT_MODES if KNOWS_WRITERS in abilities else _MODES
    mode = _MODE(mode=modes[use.access_modes[0]])
    if use.record.is_block:
        return VolumeCapability(block=VolumeCapability.BlockVolume(), access_mode=mode)
    mount = VolumeCapability.MountVolume(
        fs_type=use.source.get("fsType", ""),
        mount_flags=use.options,
        volume_mount_group=str(group) if group is not None and SETS_GROUP in abilities else "",
    )
    return VolumeCapability(mount=mount, access_mode=mode)


def about_pod(pod: Object, use: Use, driver: Object | None) -> dict[str, str]:
    """Return what a driver wants to know about the pod."""
    if not _spec(driver).get("podInfoOnMount"):
        return {}
    metadata, prefix = pod["metadata"], "csi.storage.k8s.io"
    return {
        f"{prefix}/pod.name": metadata["name"],
        f"{prefix}/pod.namespace": metadata["namespace"],
        f"{prefix}/pod.uid": metadata["uid"],
        f"{prefix}/serviceAccount.name": pod["spec"].get("serviceAccountName", "default"),
        f"{prefix}/ephemeral": "true" if use.is_ephemeral else "false",
    }


def wanted_tokens(driver: Object | None) -> list[tuple[str, int]]:
    """Return the audiences for which a driver needs tokens of the pod, and their times."""
    return [
        (one["audience"], one.get("expirationSeconds", _TOKEN_S))
        for one in _spec(driver).get("tokenRequests", ())
    ]


def takes_tokens_as_secrets(driver: Object | None) -> bool:
    """Return whether the tokens are among the secrets, which drivers do not log."""
    return bool(_spec(driver).get("serviceAccountTokenInSecrets"))


def wants_renewal(driver: Object | None) -> bool:
    """Return whether a volume is mounted again at times, because its content changes."""
    return bool(_spec(driver).get("requiresRepublish"))


def takes_group(use: Use, driver: Object | None) -> bool:
    """Return whether the agent gives the files of a volume to the group of a pod."""
    policy = _spec(driver).get("fsGroupPolicy", "ReadWriteOnceWithFSType")
    if use.is_read_only or use.record.is_block or policy == "None":
        return False
    is_single = bool({"ReadWriteOnce", "ReadWriteOncePod"} & set(use.access_modes))
    return policy == "File" or (bool(use.source.get("fsType")) and is_single)


def _spec(driver: Object | None) -> dict[str, Any]:
    return {} if driver is None else driver["spec"]


def _place(reference: Mapping[str, str] | None) -> tuple[str, str] | None:
    return None if reference is None else (reference.get("namespace", ""), reference["name"])


def size_to_reach(claimed: Claimed) -> str:
    """Return the size that a volume must have on this node, "" if nothing is left to do."""
    status = claimed.claim["status"]
    pending = conditions.find_condition(status.get("conditions"), "FileSystemResizePending")
    progress = status.get("allocatedResourceStatuses", {}).get("storage")
    if pending.get("status") != "True" and progress not in _WAITS_FOR_NODE:
        return ""
    size: str = claimed.volume["spec"]["capacity"]["storage"]
    reached = status.get("capacity", {}).get("storage", "0")
    return size if parse_quantity(size).nano > parse_quantity(reached).nano else ""
