"""The group `apps`: ReplicaSets, Deployments, DaemonSets, StatefulSets, ControllerRevisions."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.model.api import Deployment, ReplicaSet
from decube.parts.orchestrator.registry.strategies.base import copy_field
from decube.parts.orchestrator.registry.strategies.workloads.templates import (
    WorkloadStrategy,
    update_strategy_as_go,
    validate_long_running,
    validate_selector_and_template,
)
from decube.parts.orchestrator.validation.pod_specs import default_pod_spec
from decube.parts.orchestrator.validation.values import (
    int_or_percent_value,
    validate_at_most_100_percent,
    validate_int_or_percent,
    validate_non_negative,
)

if TYPE_CHECKING:
    from decube.parts.orchestrator.model import api
    from decube.parts.orchestrator.model.field_errors import FieldErrors

_ROLLING_UPDATE: Final = "RollingUpdate"
_DEPLOYMENT_STRATEGY_TYPES: Final = ("Recreate", _ROLLING_UPDATE)


class ReplicaSetStrategy(WorkloadStrategy[ReplicaSet]):
    """The strategy of ReplicaSets."""

    def set_defaults(self, replica_set: ReplicaSet) -> None:
        """Default `replicas` to 1, and set the defaults of the pod template."""
        replica_set["spec"].setdefault("replicas", 1)
        default_pod_spec(replica_set["spec"]["template"]["spec"])

    def validate(self, replica_set: ReplicaSet, errors: FieldErrors) -> None:
        """Validate the spec, like `ValidateReplicaSetSpec`."""
        spec = replica_set["spec"]
        validate_non_negative(spec, ("replicas", "minReadySeconds"), "spec", errors)
        validate_selector_and_template(spec, "deployment", errors)
        validate_long_running(spec["template"], "ReplicaSet", errors)


class DeploymentStrategy(WorkloadStrategy[Deployment]):
    """The strategy of Deployments."""

    def set_defaults(self, deployment: Deployment) -> None:
        """Set the defaults of the spec, like `SetDefaults_Deployment`."""
        spec = deployment["spec"]
        spec.setdefault("replicas", 1)
        spec.setdefault("revisionHistoryLimit", 10)
        spec.setdefault("progressDeadlineSeconds", 600)
        default_pod_spec(spec["template"]["spec"])
        strategy = spec.setdefault("strategy", {})
        if not strategy.get("type"):
            strategy["type"] = _ROLLING_UPDATE
        if strategy["type"] == _ROLLING_UPDATE:
            rolling = strategy.setdefault("rollingUpdate", {})
            rolling.setdefault("maxUnavailable", "25%")
            rolling.setdefault("maxSurge", "25%")

    def prepare_for_update(self, deployment: Deployment, old: Deployment) -> None:
        """Increment the generation if annotations changed, because ReplicaSets inherit them."""
        super().prepare_for_update(deployment, old)
        metadata, old_metadata = deployment["metadata"], old["metadata"]
        if metadata.get("annotations") != old_metadata.get("annotations"):
            metadata["generation"] = old_metadata.get("generation", 0) + 1

    def prepare_for_status_update(self, deployment: Deployment, old: Deployment) -> None:
        """Restore the spec and the labels."""
        super().prepare_for_status_update(deployment, old)
        copy_field(deployment["metadata"], old["metadata"], "labels")

    def validate(self, deployment: Deployment, errors: FieldErrors) -> None:
        """Validate the spec, like `ValidateDeploymentSpec`."""
        spec = deployment["spec"]
        validate_non_negative(spec, ("replicas",), "spec", errors)
        validate_selector_and_template(spec, "deployment", errors)
        validate_long_running(spec["template"], "ReplicaSet", errors)
        _validate_deployment_strategy(spec["strategy"], "spec.strategy", errors)
        fields = ("minReadySeconds", "revisionHistoryLimit", "progressDeadlineSeconds")
        validate_non_negative(spec, fields, "spec", errors)
        deadline_s = spec["progressDeadlineSeconds"]
        if deadline_s <= spec.get("minReadySeconds", 0):
            detail = "must be greater than minReadySeconds"
            errors.invalid("spec.progressDeadlineSeconds", deadline_s, detail)


def _validate_deployment_strategy(
    strategy: api.DeploymentStrategy, path: str, errors: FieldErrors
) -> None:
    rolling, field_path = strategy.get("rollingUpdate"), f"{path}.rollingUpdate"
    if strategy["type"] not in _DEPLOYMENT_STRATEGY_TYPES:
        errors.unsupported(path, update_strategy_as_go(strategy), _DEPLOYMENT_STRATEGY_TYPES)
    elif strategy["type"] != _ROLLING_UPDATE:
        if rolling is not None:
            detail = f"may not be specified when strategy `type` is '{strategy['type']}'"
            errors.forbidden(field_path, detail)
    elif rolling is not None:
        surge, unavailable = rolling["maxSurge"], rolling["maxUnavailable"]
        validate_int_or_percent(unavailable, f"{field_path}.maxUnavailable", errors)
        validate_int_or_percent(surge, f"{field_path}.maxSurge", errors)
        if not int_or_percent_value(surge) and not int_or_percent_value(unavailable):
            detail = "may not be 0 when `maxSurge` is 0"
            errors.invalid(f"{field_path}.maxUnavailable", unavailable, detail)
        validate_at_most_100_percent(unavailable, f"{field_path}.maxUnavailable", errors)
