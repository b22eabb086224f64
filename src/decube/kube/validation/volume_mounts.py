"""Validation of a container's `volumeMounts` and `volumeDevices`."""

from __future__ import annotations

from operator import itemgetter
from typing import TYPE_CHECKING, Final

from decube.kube.validation.values import validate_relative_path

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.kube.api import Container, EphemeralContainer, Volume, VolumeMount
    from decube.kube.field_errors import FieldErrorList

_PROPAGATIONS: Final = frozenset({"Bidirectional", "HostToContainer", "None"})
_RECURSIVE_READ_ONLY_MODES: Final = frozenset({"Disabled", "Enabled", "IfPossible"})
_NAME: Final = itemgetter("name")
_DEVICE_PATH: Final = itemgetter("devicePath")


def validate_volume_mounts(
    container: Container | EphemeralContainer,
    volumes: Mapping[str, Volume],
    path: str,
    errors: FieldErrorList,
) -> None:
    """Validate a container's mounts and block devices against the pod's valid `volumes`."""
    mounts, devices = container.get("volumeMounts", ()), container.get("volumeDevices", ())
    mount_paths: set[str] = set()
    device_names, device_paths = set(map(_NAME, devices)), set(map(_DEVICE_PATH, devices))
    for index, mount in enumerate(mounts):
        entry_path, mount_path = f"{path}.volumeMounts[{index}]", mount["mountPath"]
        _validate_mounted_volume_exists(mount["name"], volumes, f"{entry_path}.name", errors)
        if not mount_path:
            errors.required(f"{entry_path}.mountPath")
        if mount_path in mount_paths:
            errors.invalid(f"{entry_path}.mountPath", mount_path, "must be unique")
        mount_paths.add(mount_path)
        if mount["name"] in device_names:
            detail = "must not already exist in volumeDevices"
            errors.invalid(f"{entry_path}.name", mount["name"], detail)
        if mount_path in device_paths:
            detail = "must not already exist as a path in volumeDevices"
            errors.invalid(f"{entry_path}.mountPath", mount_path, detail)
        if "subPath" in mount or "subPathExpr" in mount:
            _validate_sub_path(mount, entry_path, f"{path}.volumeMounts", errors)
        if "mountPropagation" in mount or "recursiveReadOnly" in mount:
            _validate_propagation_and_read_only(mount, container, f"{path}.volumeMounts", errors)
    if devices:
        _validate_volume_devices(container, volumes, f"{path}.volumeDevices", errors)


def _validate_mounted_volume_exists(
    name: str, volumes: Mapping[str, Volume], path: str, errors: FieldErrorList
) -> None:
    if not name:
        errors.required(path)
    if name not in volumes:
        errors.not_found(path, name)


def _validate_sub_path(
    mount: VolumeMount, entry_path: str, path: str, errors: FieldErrorList
) -> None:
    """Validate a volume mount's `subPath` and `subPathExpr`."""
    if mount.get("subPath"):
        validate_relative_path(mount["subPath"], f"{path}.subPath", errors)
    if expression := mount.get("subPathExpr"):
        if mount.get("subPath"):
            detail = "subPathExpr and subPath are mutually exclusive"
            errors.invalid(f"{entry_path}.subPathExpr", expression, detail)
        validate_relative_path(expression, f"{path}.subPathExpr", errors)


def _validate_propagation_and_read_only(
    mount: VolumeMount, container: Container | EphemeralContainer, path: str, errors: FieldErrorList
) -> None:
    """Validate `mountPropagation` and `recursiveReadOnly`."""
    propagation = mount.get("mountPropagation")
    if propagation is not None:
        field_path = f"{path}.mountPropagation"
        if propagation not in _PROPAGATIONS:
            errors.unsupported(field_path, propagation, _PROPAGATIONS)
        is_privileged = container.get("securityContext", {}).get("privileged")
        if propagation == "Bidirectional" and not is_privileged:
            detail = "Bidirectional mount propagation is available only to privileged containers"
            errors.forbidden(field_path, detail)
    recursive, field_path = mount.get("recursiveReadOnly", "Disabled"), f"{path}.recursiveReadOnly"
    if recursive not in _RECURSIVE_READ_ONLY_MODES:
        errors.unsupported(field_path, recursive, _RECURSIVE_READ_ONLY_MODES)
    elif recursive != "Disabled":
        if not mount.get("readOnly"):
            errors.forbidden(field_path, "may only be specified when readOnly is true")
        if propagation not in (None, "None"):
            detail = "may only be specified when mountPropagation is None or not specified"
            errors.forbidden(field_path, detail)


def _validate_volume_devices(
    container: Container | EphemeralContainer,
    volumes: Mapping[str, Volume],
    path: str,
    errors: FieldErrorList,
) -> None:
    mounts = container.get("volumeMounts", ())
    mounted = {mount["name"] for mount in mounts}
    mount_paths = {mount["mountPath"] for mount in mounts}
    names: set[str] = set()
    device_paths: set[str] = set()
    for index, device in enumerate(container["volumeDevices"]):
        entry_path, name, device_path = f"{path}[{index}]", device["name"], device["devicePath"]
        _validate_mounted_volume_exists(name, volumes, f"{entry_path}.name", errors)
        if name in volumes and not volumes[name].keys() & {"persistentVolumeClaim", "ephemeral"}:
            detail = (
                "can only use volume source type of PersistentVolumeClaim or Ephemeral for block "
                "mode"
            )
            errors.invalid(f"{entry_path}.name", name, detail)
        if name in names:
            errors.invalid(f"{entry_path}.name", name, "must be unique")
        if name in mounted:
            errors.invalid(f"{entry_path}.name", name, "must not already exist in volumeMounts")
        if not device_path:
            errors.required(f"{entry_path}.devicePath")
        if device_path in device_paths:
            errors.invalid(f"{entry_path}.devicePath", device_path, "must be unique")
        if device_path in mount_paths:
            detail = "must not already exist as a path in volumeMounts"
            errors.invalid(f"{entry_path}.devicePath", device_path, detail)
        if ".." in device_path.split("/"):
            errors.invalid(
                f"{entry_path}.devicePath", device_path, "can not contain backsteps ('..')"
            )
        names.add(name)
        device_paths.add(device_path)
