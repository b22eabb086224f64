"""Defaulting and validation of the volume sources that pods and PersistentVolumes share."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Any, Final

from decube.kube.field_errors import FieldErrorList
from decube.kube.validation import formats
from decube.kube.validation.values import validate_path_has_no_backsteps, validate_string_format

if TYPE_CHECKING:
    from decube.kube.api import CSIVolumeSource, HostPathVolumeSource, NFSVolumeSource


type SourceValidator = Callable[[Any, str, FieldErrorList], None]
_HOST_PATH_TYPES: Final = frozenset(
    {
        "",
        "BlockDevice",
        "CharDevice",
        "Directory",
        "DirectoryOrCreate",
        "File",
        "FileOrCreate",
        "Socket",
    }
)
_DRIVER_NAME_MAX: Final = 63
_DEFAULTS: Final[Mapping[str, Mapping[str, object]]] = {
    "hostPath": {"type": ""},
    "iscsi": {"iscsiInterface": "default"},
    "rbd": {"pool": "rbd", "user": "admin", "keyring": "/etc/ceph/keyring"},
    "azureDisk": {
        "cachingMode": "ReadWrite",
        "fsType": "ext4",
        "readOnly": False,
        "kind": "Shared",
    },
    "scaleIO": {"storageMode": "ThinProvisioned", "fsType": "xfs"},
}
# For the sources that have no validator of their own.
_REQUIRED_FIELDS: Final[Mapping[str, tuple[str, ...]]] = {
    "awsElasticBlockStore": ("volumeID",),
    "azureDisk": ("diskName", "diskURI"),
    "azureFile": ("secretName", "shareName"),
    "cephfs": ("monitors",),
    "cinder": ("volumeID",),
    "flexVolume": ("driver",),
    "gcePersistentDisk": ("pdName",),
    "gitRepo": ("repository",),
    "glusterfs": ("endpoints", "path"),
    "iscsi": ("targetPortal", "iqn"),
    "persistentVolumeClaim": ("claimName",),
    "photonPersistentDisk": ("pdID",),
    "portworxVolume": ("volumeID",),
    "quobyte": ("registry", "volume"),
    "rbd": ("monitors", "image"),
    "scaleIO": ("gateway", "system", "volumeName"),
    "vsphereVolume": ("volumePath",),
    "storageos": ("volumeName",),
}
# Kubernetes reports errors in these sources under other names, including a typo.
_REPORTED_NAMES: Final = {"gcePersistentDisk": "persistentDisk"}
_REPORTED_NAMES_IF_EXTRA: Final = {"downwardAPI": "downwarAPI", "cephfs": "cephFS"}


def set_volume_source_defaults(volume: Mapping[str, Any]) -> None:
    """Set the defaults of the source in a pod's volume or a PersistentVolume's spec."""
    for name in volume.keys() & _DEFAULTS.keys():
        for field, value in _DEFAULTS[name].items():
            volume[name].setdefault(field, value)


def validate_volume_source(
    volume: Mapping[str, Any],
    source_names: tuple[str, ...],
    path: str,
    errors: FieldErrorList,
    validators: Mapping[str, SourceValidator],
) -> None:
    """Validate that a volume has exactly one source, such as `hostPath`, and validate that source.

    `validators` overrides the default validation function for some types of source.
    """
    present = [name for name in source_names if name in volume]
    if not present:
        errors.required(path, "must specify a volume type")
        return
    for name in present[1:]:
        detail = "may not specify more than 1 volume type"
        errors.forbidden(f"{path}.{_REPORTED_NAMES_IF_EXTRA.get(name, name)}", detail)
    name = present[0]
    source, source_path = volume[name], f"{path}.{_REPORTED_NAMES.get(name, name)}"
    for required in _REQUIRED_FIELDS.get(name, ()):
        if not source.get(required):
            errors.required(f"{source_path}.{required}")
    if validator := validators.get(name) or _VALIDATORS.get(name):
        validator(source, source_path, errors)


def _validate_host_path(source: HostPathVolumeSource, path: str, errors: FieldErrorList) -> None:
    if not source["path"]:
        errors.required(f"{path}.path")
        return
    validate_path_has_no_backsteps(source["path"], f"{path}.path", errors)
    if source["type"] not in _HOST_PATH_TYPES:
        errors.unsupported(f"{path}.type", source["type"], _HOST_PATH_TYPES)


def _validate_nfs_source(source: NFSVolumeSource, path: str, errors: FieldErrorList) -> None:
    for name in ("server", "path"):
        if not source[name]:
            errors.required(f"{path}.{name}")
    if not source["path"].startswith("/"):
        errors.invalid(f"{path}.path", source["path"], "must be an absolute path")


def validate_csi_driver_name(name: str, path: str, errors: FieldErrorList) -> None:
    """Validate the name of a CSI driver, like `ValidateCSIDriverName`."""
    if not name:
        errors.required(path)
    elif len(name) > _DRIVER_NAME_MAX:
        errors.too_long(path, _DRIVER_NAME_MAX)
    elif problem := formats.subdomain(name.lower()):
        errors.invalid(path, name, problem)


def _validate_csi_source(source: CSIVolumeSource, path: str, errors: FieldErrorList) -> None:
    validate_csi_driver_name(source["driver"], f"{path}.driver", errors)
    if "nodePublishSecretRef" in source:
        name = source["nodePublishSecretRef"].get("name", "")
        if name:
            validate_string_format(name, formats.subdomain, f"{path}.name", errors)
        else:
            errors.required(f"{path}.nodePublishSecretRef.name")


_VALIDATORS: Final[dict[str, SourceValidator]] = {
    "hostPath": _validate_host_path,
    "nfs": _validate_nfs_source,
    "csi": _validate_csi_source,
}
