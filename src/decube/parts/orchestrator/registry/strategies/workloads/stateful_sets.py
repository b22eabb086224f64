"""The rules of StatefulSets."""

from __future__ import annotations

from typing import TYPE_CHECKING, ClassVar, Final

from decube.parts.orchestrator.registry.strategies.workloads.portions import (
    amount,
    check_not_above_all,
    check_portion,
)
from decube.parts.orchestrator.registry.strategies.workloads.templates import (
    PodOwner,
    check_always,
    check_selection,
    shown_strategy,
)
from decube.parts.orchestrator.validation import formats
from decube.parts.orchestrator.validation.claims import check_claim_spec
from decube.parts.orchestrator.validation.values import check_form, check_not_negative

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.field_errors import FieldErrors
    from decube.parts.orchestrator.model.metadata import Object

_ROLLING: Final = "RollingUpdate"
_MANAGEMENT: Final = ("OrderedReady", "Parallel")
_RETENTION: Final = ("Retain", "Delete")


class StatefulSets(PodOwner):
    """Pods with names and volumes that stay."""

    validate_name = staticmethod(formats.dns_label)
    defaults: ClassVar[dict[str, object]] = {
        "replicas": 1,
        "podManagementPolicy": "OrderedReady",
        "revisionHistoryLimit": 10,
    }
    immutable = ("selector", "volumeClaimTemplates", "serviceName", "podManagementPolicy")

    def set_defaults(self, item: Object) -> None:
        """Set the defaults of the spec and of the claims."""
        super().set_defaults(item)
        spec = item["spec"]
        strategy = spec.setdefault("updateStrategy", {})
        if not strategy.get("type"):
            strategy["type"] = _ROLLING
            strategy.setdefault("rollingUpdate", {})
        if strategy["type"] == _ROLLING and "rollingUpdate" in strategy:
            strategy["rollingUpdate"].setdefault("partition", 0)
            strategy["rollingUpdate"].setdefault("maxUnavailable", 1)
        retention = spec.setdefault("persistentVolumeClaimRetentionPolicy", {})
        for name in ("whenDeleted", "whenScaled"):
            retention.setdefault(name, "Retain")
        for claim in spec.get("volumeClaimTemplates", ()):
            claim |= {"kind": "PersistentVolumeClaim", "apiVersion": "v1"}
            claim["spec"].setdefault("volumeMode", "Filesystem")
            claim["status"] = {"phase": "Pending"}

    def validate(self, item: Object, causes: FieldErrors) -> None:
        """Check the spec."""
        spec = item["spec"]
        if spec["podManagementPolicy"] not in _MANAGEMENT:
            text = "must be 'OrderedReady' or 'Parallel'"
            causes.invalid("spec.podManagementPolicy", spec["podManagementPolicy"], text)
        _check_strategy(spec["updateStrategy"], "spec.updateStrategy", causes)
        for name, value in spec["persistentVolumeClaimRetentionPolicy"].items():
            if value not in _RETENTION:
                field = f"spec.persistentVolumeClaimRetentionPolicy.{name}"
                causes.unsupported(field, value, _RETENTION)
        check_not_negative(spec, ("replicas", "minReadySeconds"), "spec", causes)
        check_not_negative(spec.get("ordinals", {}), ("start",), "spec.ordinals", causes)
        if service := spec.get("serviceName"):
            check_form(service, formats.dns_label, "spec.serviceName", causes)
        check_selection({**spec, "template": _with_claims(spec)}, "statefulset", causes)
        check_always(spec, "StatefulSet", causes)

    def validate_create(self, item: Object, causes: FieldErrors) -> None:
        """Check also the claims, which cannot change later."""
        self.validate(item, causes)
        for number, claim in enumerate(item["spec"].get("volumeClaimTemplates", ())):
            check_claim_spec(claim["spec"], f"spec.volumeClaimTemplates[{number}].spec", causes)


def _with_claims(spec: Object) -> Object:
    """Return the template with the volumes that each pod gets from its claims."""
    names = [claim["metadata"].get("name", "") for claim in spec.get("volumeClaimTemplates", ())]
    pod = spec["template"]["spec"]
    claimed = set(names)
    others = [volume for volume in pod.get("volumes", ()) if volume["name"] not in claimed]
    claims = [{"name": name, "persistentVolumeClaim": {"claimName": name}} for name in names]
    return {**spec["template"], "spec": {**pod, "volumes": [*claims, *others]}}


def _check_strategy(strategy: Object, at: str, causes: FieldErrors) -> None:
    rolling, field = strategy.get("rollingUpdate"), f"{at}.rollingUpdate"
    if strategy["type"] not in ("OnDelete", _ROLLING):
        causes.invalid(at, shown_strategy(strategy), "must be 'RollingUpdate' or 'OnDelete'")
    elif rolling is None:
        return
    elif strategy["type"] != _ROLLING:
        causes.invalid(field, rolling, "only allowed for updateStrategy 'RollingUpdate'")
    else:
        check_not_negative(rolling, ("partition",), field, causes)
        missing = rolling["maxUnavailable"]
        check_portion(missing, f"{field}.maxUnavailable", causes)
        if not amount(missing):
            causes.invalid(f"{field}.maxUnavailable", missing, "cannot be 0")
        check_not_above_all(missing, f"{field}.maxUnavailable", causes)
