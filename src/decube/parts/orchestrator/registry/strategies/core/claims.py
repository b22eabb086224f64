"""PersistentVolumeClaims: what storage is needed."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.model.field_errors import IMMUTABLE
from decube.parts.orchestrator.model.quantities import parse_quantity
from decube.parts.orchestrator.model.volumes import BETA_STORAGE_CLASS
from decube.parts.orchestrator.registry import formats
from decube.parts.orchestrator.registry.strategies.base import Described, keep
from decube.parts.orchestrator.registry.strategies.core.requirements import round_amounts
from decube.parts.orchestrator.registry.strategies.core.selectors import check_selector
from decube.parts.orchestrator.registry.strategies.core.values import check_form

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.field_errors import FieldErrors
    from decube.parts.orchestrator.model.metadata import Object

ACCESS_MODES: Final = frozenset(
    {"ReadOnlyMany", "ReadWriteMany", "ReadWriteOnce", "ReadWriteOncePod"}
)
VOLUME_MODES: Final = frozenset({"Block", "Filesystem"})
# What the older field for the source of data can name.
_OLD_SOURCES: Final = (
    ("", "PersistentVolumeClaim"),
    ("snapshot.storage.k8s.io", "VolumeSnapshot"),
)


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


class PersistentVolumeClaims(Described):
    """The rules of PersistentVolumeClaims."""

    has_generation = False

    def default(self, item: Object) -> None:
        """Set the defaults."""
        default_claim_spec(item["spec"])
        status = item["status"]
        status.setdefault("phase", "Pending")
        for name in ("capacity", "allocatedResources"):
            round_amounts(status.get(name))

    def prepare_create(self, item: Object) -> None:
        """Begin without a volume."""
        item["status"] = {"phase": "Pending"}
        _complete_data_source(item["spec"], {})

    def prepare_update(self, item: Object, before: Object) -> None:
        """Keep the status."""
        keep(item, before, "status")
        _complete_data_source(item["spec"], before["spec"])

    def check(self, item: Object, causes: FieldErrors) -> None:
        """Check a claim."""
        check_claim_spec(item["spec"], "spec", causes)

    def check_change(self, item: Object, before: Object, causes: FieldErrors) -> None:
        """Check that only the size of a bound claim changes, and grows."""
        now, old = dict(item["spec"]), dict(before["spec"])
        if not old.get("volumeName"):
            now.pop("volumeName", None)
        if "storageClassName" not in old:
            annotation = before["metadata"].get("annotations", {}).get(BETA_STORAGE_CLASS)
            if annotation in (None, now.get("storageClassName")):
                now.pop("storageClassName", None)
        size, size_before = (
            spec["resources"].get("requests", {}).get("storage", "0") for spec in (now, old)
        )
        if item["status"].get("phase") == "Bound":
            now["resources"] = _with_size(now["resources"], size_before)
            for spec in (now, old):
                spec.pop("volumeAttributesClassName", None)
        if now["volumeMode"] != old["volumeMode"]:
            causes.invalid("volumeMode", now["volumeMode"], IMMUTABLE)
        if now != old:
            text = (
                "spec is immutable after creation except resources.requests and "
                "volumeAttributesClassName for bound claims"
            )
            causes.forbidden("spec", text)
        if parse_quantity(size).nano < parse_quantity(size_before).nano:
            capacity = before["status"].get("capacity", {}).get("storage", "0")
            if parse_quantity(size).nano <= parse_quantity(capacity).nano:
                text = "field can not be less than status.capacity"
                causes.forbidden("spec.resources.requests.storage", text)


def _with_size(resources: Object, size: str) -> Object:
    return {**resources, "requests": {**resources.get("requests", {}), "storage": size}}


def _complete_data_source(spec: Object, before: Object) -> None:
    """Fill the older of two fields from the newer one, and the other way round."""
    old, new = spec.get("dataSource"), spec.get("dataSourceRef")
    if old and not new:
        named = (old.get("apiGroup") or "", old["kind"])
        if named in _OLD_SOURCES or "dataSource" in before:
            spec["dataSourceRef"] = dict(old)
        else:
            del spec["dataSource"]
    elif new and not old and not new.get("namespace"):
        spec["dataSource"] = {name: new[name] for name in ("apiGroup", "kind", "name")}
