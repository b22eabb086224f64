"""DESCRIBE."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.model.quantities import parse_quantity
from decube.parts.orchestrator.validation import formats
from decube.parts.orchestrator.validation.resources import round_amounts
from decube.parts.orchestrator.validation.selectors import check_selector
from decube.parts.orchestrator.validation.values import check_form

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.field_errors import FieldErrors
    from decube.parts.orchestrator.model.metadata import Object

ACCESS_MODES: Final = frozenset(
    {"ReadOnlyMany", "ReadWriteMany", "ReadWriteOnce", "ReadWriteOncePod"}
)
VOLUME_MODES: Final = frozenset({"Block", "Filesystem"})


def default_claim_spec(spec: Object) -> None:
    """Set the defaults of a claim, also of one in a template."""
    spec.setdefault("volumeMode", "Filesystem")
    for name in ("limits", "requests"):
        round_amounts(spec.get("resources", {}).get(name))


def check_access_modes(modes: list[str], field: str, causes: FieldErrors) -> None:
    """Check how nodes can use a volume."""
    for mode in modes:
        if mode not in ACCESS_MODES:
            causes.unsupported(field, mode, ACCESS_MODES)
    if "ReadWriteOncePod" in modes and len(ACCESS_MODES.intersection(modes)) > 1:
        causes.forbidden(field, "may not use ReadWriteOncePod with other access modes")


def check_claim_spec(spec: Object, at: str, causes: FieldErrors) -> None:
    """Check a claim, also one in a template."""
    modes = spec.get("accessModes", [])
    if not modes:
        causes.required(f"{at}.accessModes", "at least 1 access mode is required")
    check_selector(spec.get("selector"), f"{at}.selector", causes)
    check_access_modes(modes, f"{at}.accessModes", causes)
    size, field = spec["resources"].get("requests", {}).get("storage"), f"{at}.resources[storage]"
    if size is None:
        causes.required(field)
    elif parse_quantity(size).nano <= 0:
        causes.invalid(field, size, "must be greater than zero")
    if name := spec.get("storageClassName"):
        check_form(name, formats.subdomain, f"{at}.storageClassName", causes)
    if spec["volumeMode"] not in VOLUME_MODES:
        causes.unsupported(f"{at}.volumeMode", spec["volumeMode"], VOLUME_MODES)
    for name in ("dataSource", "dataSourceRef"):
        if name in spec:
            _check_data_source(spec[name], f"{at}.{name}", causes)
    source, reference = spec.get("dataSource"), spec.get("dataSourceRef", {})
    if source and source != {name: reference.get(name) for name in source}:
        causes.invalid(at, source, "must match dataSourceRef")


def _check_data_source(source: Object, at: str, causes: FieldErrors) -> None:
    for name in ("name", "kind"):
        if not source[name]:
            causes.required(f"{at}.{name}")
    if group := source.get("apiGroup"):
        check_form(group, formats.subdomain, f"{at}.apiGroup", causes)
    elif source["kind"] != "PersistentVolumeClaim":
        text = "must be 'PersistentVolumeClaim' when referencing the default apiGroup"
        causes.invalid(at, source["kind"], text)
