"""PersistentVolumes."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from decube.parts.orchestrator.model.field_errors import IMMUTABLE
from decube.parts.orchestrator.model.quantities import parse_quantity
from decube.parts.orchestrator.registry.strategies.core.base import CoreRules
from decube.parts.orchestrator.validation import formats
from decube.parts.orchestrator.validation.claims import VOLUME_MODES, check_access_modes
from decube.parts.orchestrator.validation.resources import round_amounts
from decube.parts.orchestrator.validation.scheduling import check_node_selector
from decube.parts.orchestrator.validation.values import check_form, check_no_way_up
from decube.parts.orchestrator.validation.volume_sources import (
    check_driver,
    check_source,
    default_source,
)

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.parts.orchestrator.model.field_errors import FieldErrors
    from decube.parts.orchestrator.model.metadata import Object

_RECLAIM_POLICIES: Final = frozenset({"Delete", "Recycle", "Retain"})
# In the order in which Kubernetes decides which of several sources is wrong.
_ORDER: Final = (
    "hostPath gcePersistentDisk awsElasticBlockStore glusterfs flocker nfs rbd quobyte cephfs "
    "iscsi cinder fc flexVolume azureFile vsphereVolume photonPersistentDisk portworxVolume "
    "azureDisk scaleIO local storageos csi"
)
_SOURCES: Final = tuple(_ORDER.split())


class PersistentVolumes(CoreRules):
    """The rules of PersistentVolumes."""

    def set_defaults(self, item: Object) -> None:
        """Set the defaults."""
        spec = item["spec"]
        spec.setdefault("persistentVolumeReclaimPolicy", "Retain")
        spec.setdefault("volumeMode", "Filesystem")
        default_source(spec)
        round_amounts(spec.get("capacity"))
        item["status"].setdefault("phase", "Pending")

    def prepare_for_create(self, item: Object) -> None:
        """Begin without a claim."""
        now = item["metadata"]["creationTimestamp"]
        item["status"] = {"phase": "Pending", "lastPhaseTransitionTime": now}

    def prepare_for_status_update(self, item: Object, before: Object) -> None:
        """Keep the spec, and the time of the phase until that changes."""
        super().prepare_for_status_update(item, before)
        now, old = item["status"], before["status"]
        if now.get("phase") == old.get("phase") and "lastPhaseTransitionTime" in old:
            now.setdefault("lastPhaseTransitionTime", old["lastPhaseTransitionTime"])

    def validate(self, item: Object, causes: FieldErrors) -> None:
        """Check a volume."""
        spec = item["spec"]
        if not spec.get("accessModes"):
            causes.required("spec.accessModes")
        check_access_modes(spec.get("accessModes", []), "spec.accessModes", causes)
        _check_capacity(spec.get("capacity", {}), causes)
        policy = spec["persistentVolumeReclaimPolicy"]
        if policy not in _RECLAIM_POLICIES:
            field = "spec.persistentVolumeReclaimPolicy"
            causes.unsupported(field, policy, _RECLAIM_POLICIES)
        nodes = spec.get("nodeAffinity", {}).get("required")
        if nodes:
            check_node_selector(nodes, "spec.nodeAffinity.required", causes)
        elif "nodeAffinity" in spec:
            causes.required("spec.nodeAffinity.required", "must specify required node constraints")
        check_source(spec, _SOURCES, "spec", causes, _CHECKS)
        is_local = next((name for name in _SOURCES if name in spec), "") == "local"
        if is_local and "nodeAffinity" not in spec:
            causes.required("spec.nodeAffinity", "Local volume requires node affinity")
        if name := spec.get("storageClassName"):
            check_form(name, formats.subdomain, "spec.storageClassName", causes)
        if spec["volumeMode"] not in VOLUME_MODES:
            causes.unsupported("spec.volumeMode", spec["volumeMode"], VOLUME_MODES)

    def validate_transition(self, item: Object, before: Object, causes: FieldErrors) -> None:
        """Check that a volume stays what it is."""
        now, old = item["spec"], before["spec"]
        if any(now.get(name) != old.get(name) for name in _SOURCES):
            text = "spec.persistentvolumesource is immutable after creation"
            causes.forbidden("spec.persistentvolumesource", text)
        if now["volumeMode"] != old["volumeMode"]:
            causes.invalid("volumeMode", now["volumeMode"], IMMUTABLE)
        if "nodeAffinity" in old and now.get("nodeAffinity") != old["nodeAffinity"]:
            text = f"{IMMUTABLE}, except for updating from beta label to GA"
            causes.invalid("nodeAffinity", now.get("nodeAffinity"), text)


def _check_capacity(capacity: dict[str, str], causes: FieldErrors) -> None:
    if not capacity:
        causes.required("spec.capacity")
    if capacity.keys() != {"storage"}:
        causes.unsupported("spec.capacity", capacity or None, ("storage",))
    for name, text in capacity.items():
        amount = parse_quantity(text)
        if amount.nano < 0:
            causes.invalid(
                f"spec.capacity[{name}]", amount.value, "must be a valid resource quantity"
            )
        if amount.nano <= 0:
            causes.invalid(f"spec.capacity[{name}]", text, "must be greater than zero")


def _check_local(source: Object, at: str, causes: FieldErrors) -> None:
    if source["path"]:
        check_no_way_up(source["path"], f"{at}.path", causes)
    else:
        causes.required(f"{at}.path")


def _check_csi(source: Object, at: str, causes: FieldErrors) -> None:
    check_driver(source["driver"], f"{at}.driver", causes)
    if not source["volumeHandle"]:
        causes.required(f"{at}.volumeHandle")


_CHECKS: Final[dict[str, Callable[[dict[str, Any], str, FieldErrors], None]]] = {
    "local": _check_local,
    "csi": _check_csi,
}
