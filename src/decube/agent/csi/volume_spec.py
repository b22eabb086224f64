"""Derives the parameters of CSI calls from a pod's volume and its CSIDriver. It does no I/O."""

from __future__ import annotations

from hashlib import sha256
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.agent.csi.client import SINGLE_NODE_MULTI_WRITER, VOLUME_MOUNT_GROUP
from decube.agent.csi.paths import CsiVolumeData
from decube.agent.references import ClaimWithBoundVolume, PodConfigError
from decube.kube import conditions
from decube.kube.metadata import ObjectKey, annotations_of, name_of, namespace_of, uid_of
from decube.kube.quantities import parse_quantity
from decube.kube.volumes import csi_driver_requires_attach, volume_attachment_name
from decube.pb.csi.csi_pb2 import VolumeCapability

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.kube.api import (
        CSIDriver,
        CSIDriverSpec,
        CSIPersistentVolumeSource,
        CSIVolumeSource,
        PersistentVolume,
        PersistentVolumeClaim,
        Pod,
        SecretReference,
        Volume,
    )

_MODE = VolumeCapability.AccessMode
_MODES: Final[Mapping[str, _MODE.Mode.ValueType]] = {
    "ReadWriteOnce": _MODE.SINGLE_NODE_WRITER,
    "ReadWriteOncePod": _MODE.SINGLE_NODE_WRITER,
    "ReadOnlyMany": _MODE.MULTI_NODE_READER_ONLY,
    "ReadWriteMany": _MODE.MULTI_NODE_MULTI_WRITER,
}
_SINGLE_NODE_MULTI_WRITER_MODES: Final[Mapping[str, _MODE.Mode.ValueType]] = {
    **_MODES,
    "ReadWriteOnce": _MODE.SINGLE_NODE_MULTI_WRITER,
    "ReadWriteOncePod": _MODE.SINGLE_NODE_SINGLE_WRITER,
}
"""For drivers with the capability `SINGLE_NODE_MULTI_WRITER`."""
_DEFAULT_TOKEN_EXPIRATION_S: Final = 3600
_NODE_RESIZE_STATUSES: Final = ("NodeResizePending", "NodeResizeInProgress")
_NO_NODE_EXPANSION_ANNOTATION: Final = "volume.kubernetes.io/node-expansion-not-required"


class CsiVolumeSpec(NamedTuple):
    """A pod's CSI volume: its source, mount options, and the Secret to pass to each CSI call."""

    record: CsiVolumeData
    source: CSIVolumeSource | CSIPersistentVolumeSource
    is_read_only: bool
    access_modes: tuple[str, ...] = ("ReadWriteOnce",)
    mount_options: tuple[str, ...] = ()
    stage_secret: ObjectKey | None = None
    publish_secret: ObjectKey | None = None
    expand_secret: ObjectKey | None = None

    @property
    def is_ephemeral(self) -> bool:
        """Whether this is an inline volume, which lives only as long as its pod."""
        return self.record.volume_lifecycle_mode == "Ephemeral"


def csi_spec_from_inline_volume(
    pod: Pod, volume: Volume, driver: CSIDriver | None
) -> CsiVolumeSpec:
    """Return the spec of an inline `csi` volume. Raises `PodConfigError`."""
    source, uid = volume["csi"], uid_of(pod)
    if "Ephemeral" not in _csi_driver_spec(driver).get("volumeLifecycleModes", ()):
        raise PodConfigError(f"the driver {source['driver']} has no volumes for single pods")
    handle = sha256(f"{uid}{volume['name']}".encode()).hexdigest()
    record = CsiVolumeData(
        spec_vol_id=volume["name"],
        volume_handle=f"csi-{handle}",
        driver_name=source["driver"],
        volume_lifecycle_mode="Ephemeral",
    )
    secret = source.get("nodePublishSecretRef")
    return CsiVolumeSpec(
        record,
        source,
        is_read_only=bool(source.get("readOnly")),
        publish_secret=(namespace_of(pod), secret["name"]) if secret else None,
    )


def csi_spec_from_pv(
    volume: PersistentVolume, driver: CSIDriver | None, node: str, *, is_read_only: bool
) -> CsiVolumeSpec:
    """Build the `CsiVolumeSpec` for mounting a PersistentVolume with a `csi` source."""
    spec, source = volume["spec"], volume["spec"]["csi"]
    record = CsiVolumeData(
        spec_vol_id=name_of(volume),
        volume_handle=source["volumeHandle"],
        driver_name=source["driver"],
        node_name=node,
        attachment_id=volume_attachment_name(source, node)
        if csi_driver_requires_attach(driver)
        else "",
        is_block=spec.get("volumeMode") == "Block",
    )
    return CsiVolumeSpec(
        record,
        source,
        is_read_only,
        access_modes=tuple(spec.get("accessModes") or ("ReadWriteOnce",)),
        mount_options=tuple(spec.get("mountOptions") or ()),
        stage_secret=_secret_namespace_and_name(source.get("nodeStageSecretRef")),
        publish_secret=_secret_namespace_and_name(source.get("nodePublishSecretRef")),
        expand_secret=_secret_namespace_and_name(source.get("nodeExpandSecretRef")),
    )


def volume_capability(
    volume_spec: CsiVolumeSpec, capabilities: frozenset[int], fs_group: int | None
) -> VolumeCapability:
    """Return the `VolumeCapability` with which a volume is staged and published."""
    modes = _SINGLE_NODE_MULTI_WRITER_MODES if SINGLE_NODE_MULTI_WRITER in capabilities else _MODES
    mode = _MODE(mode=modes[volume_spec.access_modes[0]])
    if volume_spec.record.is_block:
        return VolumeCapability(block=VolumeCapability.BlockVolume(), access_mode=mode)
    mount = VolumeCapability.MountVolume(
        fs_type=volume_spec.source.get("fsType", ""),
        mount_flags=volume_spec.mount_options,
        volume_mount_group=str(fs_group)
        if fs_group is not None and VOLUME_MOUNT_GROUP in capabilities
        else "",
    )
    return VolumeCapability(mount=mount, access_mode=mode)


def pod_info_volume_attributes(
    pod: Pod, volume_spec: CsiVolumeSpec, driver: CSIDriver | None
) -> dict[str, str]:
    """Return the CSI volume attributes that identify a pod, for a driver with `podInfoOnMount`."""
    if not _csi_driver_spec(driver).get("podInfoOnMount"):
        return {}
    metadata, prefix = pod["metadata"], "csi.storage.k8s.io"
    return {
        f"{prefix}/pod.name": metadata["name"],
        f"{prefix}/pod.namespace": metadata["namespace"],
        f"{prefix}/pod.uid": metadata["uid"],
        f"{prefix}/serviceAccount.name": pod["spec"].get("serviceAccountName", "default"),
        f"{prefix}/ephemeral": "true" if volume_spec.is_ephemeral else "false",
    }


def driver_token_requests(driver: CSIDriver | None) -> list[tuple[str, int]]:
    """Return the audience and `expirationSeconds` of each of a driver's `tokenRequests`."""
    return [
        (request["audience"], request.get("expirationSeconds", _DEFAULT_TOKEN_EXPIRATION_S))
        for request in _csi_driver_spec(driver).get("tokenRequests", ())
    ]


def passes_tokens_in_csi_secrets(driver: CSIDriver | None) -> bool:
    """Return a CSIDriver's `serviceAccountTokenInSecrets`: whether tokens go in CSI `secrets`."""
    return bool(_csi_driver_spec(driver).get("serviceAccountTokenInSecrets"))


def requires_republish(driver: CSIDriver | None) -> bool:
    """Return `requiresRepublish`: whether volumes are published again periodically."""
    return bool(_csi_driver_spec(driver).get("requiresRepublish"))


def supports_fs_group(volume_spec: CsiVolumeSpec, driver: CSIDriver | None) -> bool:
    """Return whether the driver's `fsGroupPolicy` lets the agent apply `fsGroup` to a volume."""
    policy = _csi_driver_spec(driver).get("fsGroupPolicy", "ReadWriteOnceWithFSType")
    if volume_spec.is_read_only or volume_spec.record.is_block or policy == "None":
        return False
    is_single_node = bool({"ReadWriteOnce", "ReadWriteOncePod"} & set(volume_spec.access_modes))
    return policy == "File" or (bool(volume_spec.source.get("fsType")) and is_single_node)


def _csi_driver_spec(driver: CSIDriver | None) -> CSIDriverSpec:
    return {} if driver is None else driver["spec"]


def _secret_namespace_and_name(reference: SecretReference | None) -> ObjectKey | None:
    return None if reference is None else (reference.get("namespace", ""), reference["name"])


def pending_node_expansion_size(bound: ClaimWithBoundVolume) -> str:
    """Return the size to which the node must expand a claim's volume, "" if none is pending."""
    status = bound.claim["status"]
    pending = conditions.find_condition(status.get("conditions"), "FileSystemResizePending")
    progress = status.get("allocatedResourceStatuses", {}).get("storage")
    if pending.get("status") != "True" and progress not in _NODE_RESIZE_STATUSES:
        return ""
    size = bound.volume["spec"]["capacity"]["storage"]
    current = status.get("capacity", {}).get("storage", "0")
    return size if parse_quantity(size).nano > parse_quantity(current).nano else ""


def needs_expansion_on_each_node(claim: PersistentVolumeClaim) -> bool:
    """Return whether a `ReadWriteMany` PVC needs expansion on every node, like `runPreCheck`."""
    is_shared = "ReadWriteMany" in claim["spec"].get("accessModes", ())
    return is_shared and _NO_NODE_EXPANSION_ANNOTATION not in annotations_of(claim)
