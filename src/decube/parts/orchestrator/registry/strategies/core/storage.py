"""The strategies of PersistentVolumes and PersistentVolumeClaims."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.model.api import (
    PersistentVolume,
)
from decube.parts.orchestrator.model.field_errors import IMMUTABLE
from decube.parts.orchestrator.model.quantities import parse_quantity
from decube.parts.orchestrator.registry.strategies.base import CoreStrategy
from decube.parts.orchestrator.validation import formats
from decube.parts.orchestrator.validation.claims import VOLUME_MODES, validate_access_modes
from decube.parts.orchestrator.validation.resources import round_quantities
from decube.parts.orchestrator.validation.scheduling import validate_node_selector
from decube.parts.orchestrator.validation.values import validate_format, validate_no_backsteps
from decube.parts.orchestrator.validation.volume_sources import (
    SourceValidator,
    default_volume_source,
    validate_csi_driver_name,
    validate_volume_source,
)

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.api import (
        CSIPersistentVolumeSource,
        LocalVolumeSource,
    )
    from decube.parts.orchestrator.model.field_errors import FieldErrors

_RECLAIM_POLICIES: Final = frozenset({"Delete", "Recycle", "Retain"})
# In Kubernetes' order: of several sources, the first is validated and the others are forbidden.
_ORDER: Final = (
    "hostPath gcePersistentDisk awsElasticBlockStore glusterfs flocker nfs rbd quobyte cephfs "
    "iscsi cinder fc flexVolume azureFile vsphereVolume photonPersistentDisk portworxVolume "
    "azureDisk scaleIO local storageos csi"
)
_SOURCES: Final = tuple(_ORDER.split())


class PersistentVolumeStrategy(CoreStrategy[PersistentVolume]):
    """The strategy of PersistentVolumes."""

    def set_defaults(self, volume: PersistentVolume) -> None:
        """Default the reclaim policy, `volumeMode`, the source's fields and the phase."""
        spec = volume["spec"]
        spec.setdefault("persistentVolumeReclaimPolicy", "Retain")
        spec.setdefault("volumeMode", "Filesystem")
        default_volume_source(spec)
        round_quantities(spec.get("capacity"))
        volume["status"].setdefault("phase", "Pending")

    def prepare_for_create(self, volume: PersistentVolume) -> None:
        """Reset the status to `Pending`."""
        now = volume["metadata"]["creationTimestamp"]
        volume["status"] = {"phase": "Pending", "lastPhaseTransitionTime": now}

    def prepare_for_status_update(self, volume: PersistentVolume, old: PersistentVolume) -> None:
        """Restore the spec, and `lastPhaseTransitionTime` if the phase is unchanged."""
        super().prepare_for_status_update(volume, old)
        status, old_status = volume["status"], old["status"]
        if (
            status.get("phase") == old_status.get("phase")
            and "lastPhaseTransitionTime" in old_status
        ):
            status.setdefault("lastPhaseTransitionTime", old_status["lastPhaseTransitionTime"])

    def validate(self, volume: PersistentVolume, errors: FieldErrors) -> None:
        """Validate the spec, like `ValidatePersistentVolumeSpec`."""
        spec = volume["spec"]
        if not spec.get("accessModes"):
            errors.required("spec.accessModes")
        validate_access_modes(spec.get("accessModes", []), "spec.accessModes", errors)
        _validate_capacity(spec.get("capacity", {}), errors)
        policy = spec["persistentVolumeReclaimPolicy"]
        if policy not in _RECLAIM_POLICIES:
            path = "spec.persistentVolumeReclaimPolicy"
            errors.unsupported(path, policy, _RECLAIM_POLICIES)
        node_selector = spec.get("nodeAffinity", {}).get("required")
        if node_selector:
            validate_node_selector(node_selector, "spec.nodeAffinity.required", errors)
        elif "nodeAffinity" in spec:
            errors.required("spec.nodeAffinity.required", "must specify required node constraints")
        validate_volume_source(spec, _SOURCES, "spec", errors, _SOURCE_VALIDATORS)
        is_local = next((name for name in _SOURCES if name in spec), "") == "local"
        if is_local and "nodeAffinity" not in spec:
            errors.required("spec.nodeAffinity", "Local volume requires node affinity")
        if name := spec.get("storageClassName"):
            validate_format(name, formats.subdomain, "spec.storageClassName", errors)
        if spec["volumeMode"] not in VOLUME_MODES:
            errors.unsupported("spec.volumeMode", spec["volumeMode"], VOLUME_MODES)

    def validate_transition(
        self, volume: PersistentVolume, old: PersistentVolume, errors: FieldErrors
    ) -> None:
        """Validate that the source, `volumeMode` and `nodeAffinity` are unchanged."""
        spec, old_spec = volume["spec"], old["spec"]
        if any(spec.get(name) != old_spec.get(name) for name in _SOURCES):
            detail = "spec.persistentvolumesource is immutable after creation"
            errors.forbidden("spec.persistentvolumesource", detail)
        if spec["volumeMode"] != old_spec["volumeMode"]:
            errors.invalid("volumeMode", spec["volumeMode"], IMMUTABLE)
        if "nodeAffinity" in old_spec and spec.get("nodeAffinity") != old_spec["nodeAffinity"]:
            detail = f"{IMMUTABLE}, except for updating from beta label to GA"
            errors.invalid("nodeAffinity", spec.get("nodeAffinity"), detail)


def _validate_capacity(capacity: dict[str, str], errors: FieldErrors) -> None:
    if not capacity:
        errors.required("spec.capacity")
    if capacity.keys() != {"storage"}:
        errors.unsupported("spec.capacity", capacity or None, ("storage",))
    for name, value in capacity.items():
        quantity = parse_quantity(value)
        if quantity.nano < 0:
            errors.invalid(
                f"spec.capacity[{name}]", quantity.value, "must be a valid resource quantity"
            )
        if quantity.nano <= 0:
            errors.invalid(f"spec.capacity[{name}]", value, "must be greater than zero")


def _validate_local(source: LocalVolumeSource, path: str, errors: FieldErrors) -> None:
    if source["path"]:
        validate_no_backsteps(source["path"], f"{path}.path", errors)
    else:
        errors.required(f"{path}.path")


def _validate_csi(source: CSIPersistentVolumeSource, path: str, errors: FieldErrors) -> None:
    validate_csi_driver_name(source["driver"], f"{path}.driver", errors)
    if not source["volumeHandle"]:
        errors.required(f"{path}.volumeHandle")


_SOURCE_VALIDATORS: Final[dict[str, SourceValidator]] = {
    "local": _validate_local,
    "csi": _validate_csi,
}
