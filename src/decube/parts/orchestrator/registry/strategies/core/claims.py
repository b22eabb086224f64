"""PersistentVolumeClaims: what storage is needed."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.model.api import (
    PersistentVolumeClaim,
)
from decube.parts.orchestrator.model.field_errors import IMMUTABLE
from decube.parts.orchestrator.model.quantities import parse_quantity
from decube.parts.orchestrator.model.volumes import BETA_STORAGE_CLASS
from decube.parts.orchestrator.registry.strategies.base import Strategy, copy_field
from decube.parts.orchestrator.validation.claims import default_claim_spec, validate_claim_spec
from decube.parts.orchestrator.validation.resources import round_quantities

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.api import (
        PersistentVolumeClaimSpec,
        VolumeResourceRequirements,
    )
    from decube.parts.orchestrator.model.field_errors import FieldErrors
# The groups and kinds that `dataSource` may name. `dataSourceRef` may name any.
_DATA_SOURCE_KINDS: Final = (
    ("", "PersistentVolumeClaim"),
    ("snapshot.storage.k8s.io", "VolumeSnapshot"),
)


class PersistentVolumeClaimStrategy(Strategy[PersistentVolumeClaim]):
    """The strategy of PersistentVolumeClaims."""

    status_updates_metadata = True
    has_generation = False

    def set_defaults(self, claim: PersistentVolumeClaim) -> None:
        """Default `volumeMode` and the phase, and round the quantities."""
        default_claim_spec(claim["spec"])
        status = claim["status"]
        status.setdefault("phase", "Pending")
        for name in ("capacity", "allocatedResources"):
            round_quantities(status.get(name))

    def prepare_for_create(self, claim: PersistentVolumeClaim) -> None:
        """Reset the status to `Pending`, and normalize the data source."""
        claim["status"] = {"phase": "Pending"}
        _normalize_data_sources(claim["spec"], {})

    def prepare_for_update(self, claim: PersistentVolumeClaim, old: PersistentVolumeClaim) -> None:
        """Restore the status, and normalize the data source."""
        copy_field(claim, old, "status")
        _normalize_data_sources(claim["spec"], old["spec"])

    def validate(self, claim: PersistentVolumeClaim, errors: FieldErrors) -> None:
        """Validate the spec."""
        validate_claim_spec(claim["spec"], "spec", errors)

    def validate_transition(
        self, claim: PersistentVolumeClaim, old: PersistentVolumeClaim, errors: FieldErrors
    ) -> None:
        """Validate that the spec is unchanged, except that a bound claim may be resized."""
        spec, old_spec = claim["spec"].copy(), old["spec"].copy()
        if not old_spec.get("volumeName"):
            spec.pop("volumeName", None)
        if "storageClassName" not in old_spec:
            annotation = old["metadata"].get("annotations", {}).get(BETA_STORAGE_CLASS)
            if annotation in (None, spec.get("storageClassName")):
                spec.pop("storageClassName", None)
        size, old_size = (
            compared["resources"].get("requests", {}).get("storage", "0")
            for compared in (spec, old_spec)
        )
        if claim["status"].get("phase") == "Bound":
            spec["resources"] = _with_size(spec["resources"], old_size)
            for compared in (spec, old_spec):
                compared.pop("volumeAttributesClassName", None)
        if spec["volumeMode"] != old_spec["volumeMode"]:
            errors.invalid("volumeMode", spec["volumeMode"], IMMUTABLE)
        if spec != old_spec:
            detail = (
                "spec is immutable after creation except resources.requests and "
                "volumeAttributesClassName for bound claims"
            )
            errors.forbidden("spec", detail)
        if parse_quantity(size).nano < parse_quantity(old_size).nano:
            capacity = old["status"].get("capacity", {}).get("storage", "0")
            if parse_quantity(size).nano <= parse_quantity(capacity).nano:
                detail = "field can not be less than status.capacity"
                errors.forbidden("spec.resources.requests.storage", detail)


def _with_size(resources: VolumeResourceRequirements, size: str) -> VolumeResourceRequirements:
    return {**resources, "requests": {**resources.get("requests", {}), "storage": size}}


def _normalize_data_sources(
    spec: PersistentVolumeClaimSpec, old_spec: PersistentVolumeClaimSpec
) -> None:
    """Fill `dataSource` and `dataSourceRef` from each other, like `NormalizeDataSources`."""
    source, reference = spec.get("dataSource"), spec.get("dataSourceRef")
    if source and not reference:
        group_kind = (source.get("apiGroup") or "", source["kind"])
        if group_kind in _DATA_SOURCE_KINDS or "dataSource" in old_spec:
            spec["dataSourceRef"] = {**source}
        else:
            del spec["dataSource"]
    elif reference and not source and not reference.get("namespace"):
        spec["dataSource"] = {
            "apiGroup": reference["apiGroup"],
            "kind": reference["kind"],
            "name": reference["name"],
        }
