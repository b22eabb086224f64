"""What can be in a volume. Pods and PersistentVolumes have most sources in common."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from decube.parts.orchestrator.validation import formats
from decube.parts.orchestrator.validation.values import check_form, check_no_way_up

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from decube.parts.orchestrator.model.field_errors import FieldErrors
    from decube.parts.orchestrator.model.metadata import Object

    Check = Callable[[dict[str, Any], str, FieldErrors], None]

_PATH_TYPES: Final = frozenset(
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
_DRIVER_MAX: Final = 63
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
# The fields that sources without other checks need.
_REQUIRED: Final[Mapping[str, tuple[str, ...]]] = {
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
# Causes have other names than the fields here.
_TITLES: Final = {"gcePersistentDisk": "persistentDisk"}
_REPEATED: Final = {"downwardAPI": "downwarAPI", "cephfs": "cephFS"}


def default_source(volume: Object) -> None:
    """Set the defaults of the sources that pods and PersistentVolumes have."""
    for name in volume.keys() & _DEFAULTS.keys():
        for field, value in _DEFAULTS[name].items():
            volume[name].setdefault(field, value)


def check_source(
    volume: Object,
    names: tuple[str, ...],
    at: str,
    causes: FieldErrors,
    checks: Mapping[str, Check],
) -> None:
    """Check that a volume has one of the named sources, and that. `checks` has special ones."""
    found = [name for name in names if name in volume]
    if not found:
        causes.required(at, "must specify a volume type")
        return
    for name in found[1:]:
        text = "may not specify more than 1 volume type"
        causes.forbidden(f"{at}.{_REPEATED.get(name, name)}", text)
    name = found[0]
    source, field = volume[name], f"{at}.{_TITLES.get(name, name)}"
    for part in _REQUIRED.get(name, ()):
        if not source.get(part):
            causes.required(f"{field}.{part}")
    if check := checks.get(name) or _CHECKS.get(name):
        check(source, field, causes)


def _check_host_path(source: Object, at: str, causes: FieldErrors) -> None:
    if not source["path"]:
        causes.required(f"{at}.path")
        return
    check_no_way_up(source["path"], f"{at}.path", causes)
    if source["type"] not in _PATH_TYPES:
        causes.unsupported(f"{at}.type", source["type"], _PATH_TYPES)


def _check_nfs(source: Object, at: str, causes: FieldErrors) -> None:
    for name in ("server", "path"):
        if not source[name]:
            causes.required(f"{at}.{name}")
    if not source["path"].startswith("/"):
        causes.invalid(f"{at}.path", source["path"], "must be an absolute path")


def check_driver(name: str, field: str, causes: FieldErrors) -> None:
    """Check the name of a CSI driver."""
    if not name:
        causes.required(field)
    elif len(name) > _DRIVER_MAX:
        causes.too_long(field, _DRIVER_MAX)
    elif fault := formats.subdomain(name.lower()):
        causes.invalid(field, name, fault)


def _check_csi(source: Object, at: str, causes: FieldErrors) -> None:
    check_driver(source["driver"], f"{at}.driver", causes)
    if "nodePublishSecretRef" in source:
        name = source["nodePublishSecretRef"].get("name", "")
        if name:
            check_form(name, formats.subdomain, f"{at}.name", causes)
        else:
            causes.required(f"{at}.nodePublishSecretRef.name")


_CHECKS: Final[dict[str, Check]] = {
    "hostPath": _check_host_path,
    "nfs": _check_nfs,
    "csi": _check_csi,
}
