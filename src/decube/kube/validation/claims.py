"""Defaulting and validation of a `PersistentVolumeClaimSpec`, in a claim or a claim template."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.kube.quantities import parse_quantity
from decube.kube.validation import formats
from decube.kube.validation.metadata import validate_label_selector
from decube.kube.validation.resources import round_up_requests_and_limits
from decube.kube.validation.values import validate_string_format

if TYPE_CHECKING:
    from decube.kube.api import (
        PersistentVolumeClaimSpec,
        TypedLocalObjectReference,
        TypedObjectReference,
    )
    from decube.kube.field_errors import FieldErrorList

_ACCESS_MODES: Final = frozenset(
    {"ReadOnlyMany", "ReadWriteMany", "ReadWriteOnce", "ReadWriteOncePod"}
)
VOLUME_MODES: Final = frozenset({"Block", "Filesystem"})


def set_pvc_spec_defaults(spec: PersistentVolumeClaimSpec) -> None:
    """Set the defaults of the spec of a PersistentVolumeClaim or a volume claim template."""
    spec.setdefault("volumeMode", "Filesystem")
    round_up_requests_and_limits(spec.get("resources", {}))


def validate_access_modes(modes: list[str], path: str, errors: FieldErrorList) -> None:
    """Validate the `accessModes` of a PersistentVolumeClaim or PersistentVolume."""
    for mode in modes:
        if mode not in _ACCESS_MODES:
            errors.unsupported(path, mode, _ACCESS_MODES)
    if "ReadWriteOncePod" in modes and len(_ACCESS_MODES.intersection(modes)) > 1:
        errors.forbidden(path, "may not use ReadWriteOncePod with other access modes")


def validate_pvc_spec(spec: PersistentVolumeClaimSpec, path: str, errors: FieldErrorList) -> None:
    """Validate the spec of a PVC or PVC template, like `ValidatePersistentVolumeClaimSpec`."""
    modes = spec.get("accessModes", [])
    if not modes:
        errors.required(f"{path}.accessModes", "at least 1 access mode is required")
    validate_label_selector(spec.get("selector"), f"{path}.selector", errors)
    validate_access_modes(modes, f"{path}.accessModes", errors)
    size = spec["resources"].get("requests", {}).get("storage")
    size_path = f"{path}.resources[storage]"
    if size is None:
        errors.required(size_path)
    elif parse_quantity(size).nano <= 0:
        errors.invalid(size_path, size, "must be greater than zero")
    for field in ("storageClassName", "volumeAttributesClassName"):
        if spec.get(field):
            validate_string_format(spec[field], formats.subdomain, f"{path}.{field}", errors)
    if spec["volumeMode"] not in VOLUME_MODES:
        errors.unsupported(f"{path}.volumeMode", spec["volumeMode"], VOLUME_MODES)
    for name in ("dataSource", "dataSourceRef"):
        if name in spec:
            _validate_data_source(spec[name], f"{path}.{name}", errors)
    source, reference = spec.get("dataSource"), spec.get("dataSourceRef", {})
    if source and source != {name: reference.get(name) for name in source}:
        errors.invalid(path, source, "must match dataSourceRef")


def _validate_data_source(
    source: TypedLocalObjectReference | TypedObjectReference, path: str, errors: FieldErrorList
) -> None:
    for name in ("name", "kind"):
        if not source[name]:
            errors.required(f"{path}.{name}")
    if group := source.get("apiGroup"):
        validate_string_format(group, formats.subdomain, f"{path}.apiGroup", errors)
    elif source["kind"] != "PersistentVolumeClaim":
        detail = "must be 'PersistentVolumeClaim' when referencing the default apiGroup"
        errors.invalid(path, source["kind"], detail)
