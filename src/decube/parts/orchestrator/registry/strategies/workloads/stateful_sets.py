"""The rules of StatefulSets."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.model.api import (
    StatefulSet,
)
from decube.parts.orchestrator.registry.strategies.workloads.templates import (
    WorkloadStrategy,
    update_strategy_as_go,
    validate_long_running,
    validate_selector_and_template,
)
from decube.parts.orchestrator.validation import formats
from decube.parts.orchestrator.validation.claims import validate_claim_spec
from decube.parts.orchestrator.validation.pod_specs import default_pod_spec
from decube.parts.orchestrator.validation.values import (
    int_or_percent_value,
    validate_at_most_100_percent,
    validate_format,
    validate_int_or_percent,
    validate_non_negative,
)

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.api import (
        PodTemplateSpec,
        StatefulSetSpec,
        StatefulSetUpdateStrategy,
        Volume,
    )
    from decube.parts.orchestrator.model.field_errors import FieldErrors

_ROLLING_UPDATE: Final = "RollingUpdate"
_POD_MANAGEMENT_POLICIES: Final = ("OrderedReady", "Parallel")
_RETENTION_POLICIES: Final = ("Retain", "Delete")


class StatefulSetStrategy(WorkloadStrategy[StatefulSet]):
    """The strategy of StatefulSets."""

    validate_name = staticmethod(formats.dns_label)
    immutable_fields = ("selector", "volumeClaimTemplates", "serviceName", "podManagementPolicy")

    def set_defaults(self, stateful_set: StatefulSet) -> None:
        """Set the defaults of the spec and the claim templates, like `SetDefaults_StatefulSet`."""
        spec = stateful_set["spec"]
        spec.setdefault("replicas", 1)
        spec.setdefault("podManagementPolicy", "OrderedReady")
        spec.setdefault("revisionHistoryLimit", 10)
        default_pod_spec(spec["template"]["spec"])
        strategy = spec.setdefault("updateStrategy", {})
        if not strategy.get("type"):
            strategy["type"] = _ROLLING_UPDATE
            strategy.setdefault("rollingUpdate", {})
        if strategy["type"] == _ROLLING_UPDATE and "rollingUpdate" in strategy:
            strategy["rollingUpdate"].setdefault("partition", 0)
            strategy["rollingUpdate"].setdefault("maxUnavailable", 1)
        retention = spec.setdefault("persistentVolumeClaimRetentionPolicy", {})
        for name in ("whenDeleted", "whenScaled"):
            retention.setdefault(name, "Retain")
        for claim in spec.get("volumeClaimTemplates", ()):
            claim |= {"kind": "PersistentVolumeClaim", "apiVersion": "v1"}
            claim["spec"].setdefault("volumeMode", "Filesystem")
            claim["status"] = {"phase": "Pending"}

    def validate(self, stateful_set: StatefulSet, errors: FieldErrors) -> None:
        """Validate the spec, like `ValidateStatefulSetSpec`."""
        spec = stateful_set["spec"]
        if spec["podManagementPolicy"] not in _POD_MANAGEMENT_POLICIES:
            detail = "must be 'OrderedReady' or 'Parallel'"
            errors.invalid("spec.podManagementPolicy", spec["podManagementPolicy"], detail)
        _validate_stateful_set_update_strategy(
            spec["updateStrategy"], "spec.updateStrategy", errors
        )
        for name, value in spec["persistentVolumeClaimRetentionPolicy"].items():
            if value not in _RETENTION_POLICIES:
                path = f"spec.persistentVolumeClaimRetentionPolicy.{name}"
                errors.unsupported(path, value, _RETENTION_POLICIES)
        validate_non_negative(spec, ("replicas", "minReadySeconds"), "spec", errors)
        validate_non_negative(spec.get("ordinals", {}), ("start",), "spec.ordinals", errors)
        if service := spec.get("serviceName"):
            validate_format(service, formats.dns_label, "spec.serviceName", errors)
        validate_selector_and_template(
            {**spec, "template": _template_with_claims(spec)}, "statefulset", errors
        )
        validate_long_running(spec["template"], "StatefulSet", errors)

    def validate_create(self, stateful_set: StatefulSet, errors: FieldErrors) -> None:
        """Also validate `volumeClaimTemplates`, which are immutable afterwards."""
        self.validate(stateful_set, errors)
        for index, claim in enumerate(stateful_set["spec"].get("volumeClaimTemplates", ())):
            validate_claim_spec(claim["spec"], f"spec.volumeClaimTemplates[{index}].spec", errors)


def _template_with_claims(spec: StatefulSetSpec) -> PodTemplateSpec:
    """Return the pod template with a volume for each of the `volumeClaimTemplates`."""
    names = [claim["metadata"].get("name", "") for claim in spec.get("volumeClaimTemplates", ())]
    pod_spec = spec["template"]["spec"]
    claimed = set(names)
    own_volumes = [
        volume for volume in pod_spec.get("volumes", ()) if volume["name"] not in claimed
    ]
    claims: list[Volume] = [
        {"name": name, "persistentVolumeClaim": {"claimName": name}} for name in names
    ]
    return {**spec["template"], "spec": {**pod_spec, "volumes": [*claims, *own_volumes]}}


def _validate_stateful_set_update_strategy(
    strategy: StatefulSetUpdateStrategy, path: str, errors: FieldErrors
) -> None:
    rolling, field_path = strategy.get("rollingUpdate"), f"{path}.rollingUpdate"
    if strategy["type"] not in ("OnDelete", _ROLLING_UPDATE):
        errors.invalid(
            path, update_strategy_as_go(strategy), "must be 'RollingUpdate' or 'OnDelete'"
        )
    elif rolling is None:
        return
    elif strategy["type"] != _ROLLING_UPDATE:
        errors.invalid(field_path, rolling, "only allowed for updateStrategy 'RollingUpdate'")
    else:
        validate_non_negative(rolling, ("partition",), field_path, errors)
        unavailable = rolling["maxUnavailable"]
        validate_int_or_percent(unavailable, f"{field_path}.maxUnavailable", errors)
        if not int_or_percent_value(unavailable):
            errors.invalid(f"{field_path}.maxUnavailable", unavailable, "cannot be 0")
        validate_at_most_100_percent(unavailable, f"{field_path}.maxUnavailable", errors)
