"""Volumes in containers: as directories, and as block devices."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.validation.values import check_relative_path

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.parts.orchestrator.model.field_errors import FieldErrors
    from decube.parts.orchestrator.model.metadata import Object

_PROPAGATIONS: Final = frozenset({"Bidirectional", "HostToContainer", "None"})
_READ_ONLY: Final = frozenset({"Disabled", "Enabled", "IfPossible"})


def check_mounts(
    container: Object, volumes: Mapping[str, Object], at: str, causes: FieldErrors
) -> None:
    """Check where a container has the valid volumes of its pod."""
    mounts, devices = container.get("volumeMounts", ()), container.get("volumeDevices", ())
    paths: set[str] = set()
    device_names = {device["name"] for device in devices}
    device_paths = {device["devicePath"] for device in devices}
    for number, mount in enumerate(mounts):
        field, path = f"{at}.volumeMounts[{number}]", mount["mountPath"]
        _check_reference(mount["name"], volumes, f"{field}.name", causes)
        if not path:
            causes.required(f"{field}.mountPath")
        if path in paths:
            causes.invalid(f"{field}.mountPath", path, "must be unique")
        paths.add(path)
        if mount["name"] in device_names:
            text = "must not already exist in volumeDevices"
            causes.invalid(f"{field}.name", mount["name"], text)
        if path in device_paths:
            text = "must not already exist as a path in volumeDevices"
            causes.invalid(f"{field}.mountPath", path, text)
        _check_part(mount, field, f"{at}.volumeMounts", causes)
        _check_propagation(mount, container, f"{at}.volumeMounts", causes)
    if devices:
        _check_devices(container, volumes, f"{at}.volumeDevices", causes)


def _check_reference(
    name: str, volumes: Mapping[str, Object], field: str, causes: FieldErrors
) -> None:
    if not name:
        causes.required(field)
    if name not in volumes:
        causes.not_found(field, name)


def _check_part(mount: Object, field: str, at: str, causes: FieldErrors) -> None:
    """Check which part of a volume is mounted."""
    if mount.get("subPath"):
        check_relative_path(mount["subPath"], f"{at}.subPath", causes)
    if expression := mount.get("subPathExpr"):
        if mount.get("subPath"):
            text = "subPathExpr and subPath are mutually exclusive"
            causes.invalid(f"{field}.subPathExpr", expression, text)
        check_relative_path(expression, f"{at}.subPathExpr", causes)


def _check_propagation(mount: Object, container: Object, at: str, causes: FieldErrors) -> None:
    """Check what other mounts below a volume do."""
    propagation = mount.get("mountPropagation")
    if propagation is not None:
        field = f"{at}.mountPropagation"
        if propagation not in _PROPAGATIONS:
            causes.unsupported(field, propagation, _PROPAGATIONS)
        is_privileged = container.get("securityContext", {}).get("privileged")
        if propagation == "Bidirectional" and not is_privileged:
            text = "Bidirectional mount propagation is available only to privileged containers"
            causes.forbidden(field, text)
    recursive, field = mount.get("recursiveReadOnly", "Disabled"), f"{at}.recursiveReadOnly"
    if recursive not in _READ_ONLY:
        causes.unsupported(field, recursive, _READ_ONLY)
    elif recursive != "Disabled":
        if not mount.get("readOnly"):
            causes.forbidden(field, "may only be specified when readOnly is true")
        if propagation not in (None, "None"):
            text = "may only be specified when mountPropagation is None or not specified"
            causes.forbidden(field, text)


def _check_devices(
    container: Object, volumes: Mapping[str, Object], at: str, causes: FieldErrors
) -> None:
    mounts = container.get("volumeMounts", ())
    mounted = {mount["name"] for mount in mounts}
    mount_paths = {mount["mountPath"] for mount in mounts}
    names: set[str] = set()
    paths: set[str] = set()
    for number, device in enumerate(container["volumeDevices"]):
        field, name, path = f"{at}[{number}]", device["name"], device["devicePath"]
        _check_reference(name, volumes, f"{field}.name", causes)
        if name in volumes and not volumes[name].keys() & {"persistentVolumeClaim", "ephemeral"}:
            text = (
                "can only use volume source type of PersistentVolumeClaim or Ephemeral for block "
                "mode"
            )
            causes.invalid(f"{field}.name", name, text)
        if name in names:
            causes.invalid(f"{field}.name", name, "must be unique")
        if name in mounted:
            causes.invalid(f"{field}.name", name, "must not already exist in volumeMounts")
        if not path:
            causes.required(f"{field}.devicePath")
        if path in paths:
            causes.invalid(f"{field}.devicePath", path, "must be unique")
        if path in mount_paths:
            text = "must not already exist as a path in volumeMounts"
            causes.invalid(f"{field}.devicePath", path, text)
        if ".." in path.split("/"):
            causes.invalid(f"{field}.devicePath", path, "can not contain backsteps ('..')")
        names.add(name)
        paths.add(path)
