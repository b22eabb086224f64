"""PersistentVolumeClaims: what storage is needed."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.model.field_errors import IMMUTABLE
from decube.parts.orchestrator.model.quantities import parse_quantity
from decube.parts.orchestrator.model.volumes import BETA_STORAGE_CLASS
from decube.parts.orchestrator.registry.strategies.base import Described, keep
from decube.parts.orchestrator.validation.claims import check_claim_spec, default_claim_spec
from decube.parts.orchestrator.validation.resources import round_amounts

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.field_errors import FieldErrors
    from decube.parts.orchestrator.model.metadata import Object
# What the older field for the source of data can name.
_OLD_SOURCES: Final = (
    ("", "PersistentVolumeClaim"),
    ("snapshot.storage.k8s.io", "VolumeSnapshot"),
)


class PersistentVolumeClaims(Described):
    """The rules of PersistentVolumeClaims."""

    has_generation = False

    def set_defaults(self, item: Object) -> None:
        """Set the defaults."""
        default_claim_spec(item["spec"])
        status = item["status"]
        status.setdefault("phase", "Pending")
        for name in ("capacity", "allocatedResources"):
            round_amounts(status.get(name))

    def prepare_for_create(self, item: Object) -> None:
        """Begin without a volume."""
        item["status"] = {"phase": "Pending"}
        _complete_data_source(item["spec"], {})

    def prepare_for_update(self, item: Object, before: Object) -> None:
        """Keep the status."""
        keep(item, before, "status")
        _complete_data_source(item["spec"], before["spec"])

    def validate(self, item: Object, causes: FieldErrors) -> None:
        """Check a claim."""
        check_claim_spec(item["spec"], "spec", causes)

    def validate_transition(self, item: Object, before: Object, causes: FieldErrors) -> None:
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
