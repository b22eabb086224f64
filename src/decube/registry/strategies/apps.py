"""The group `apps`: ReplicaSets, Deployments, DaemonSets, StatefulSets, ControllerRevisions."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.kube.api import ControllerRevision, DaemonSet, Deployment, ReplicaSet, StatefulSet
from decube.kube.field_errors import IMMUTABLE, NOT_NEGATIVE, FieldErrorList
from decube.kube.metadata import annotations_of
from decube.kube.schema.semantic import POD_TEMPLATE, semantic_equal
from decube.kube.validation import formats
from decube.kube.validation.claims import validate_pvc_spec
from decube.kube.validation.pod_specs import set_pod_spec_defaults
from decube.kube.validation.values import (
    get_int_or_percent_value,
    validate_at_most_100_percent,
    validate_int_or_percent,
    validate_non_negative_fields,
    validate_string_format,
)
from decube.kube.validation.warnings.fields import fractional_pvc_size_warnings
from decube.kube.workloads import DAEMON_SET_GENERATION
from decube.registry.strategies.base import StatuslessStrategy, copy_or_remove_field
from decube.registry.strategies.pod_templates import (
    WorkloadStrategy,
    update_strategy_with_go_field_names,
    validate_selector_and_template,
    validate_template_always_restarts,
)

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.kube import api
    from decube.kube.api import (
        DaemonSetUpdateStrategy,
        PodTemplateSpec,
        StatefulSetSpec,
        StatefulSetUpdateStrategy,
        Volume,
    )

_ROLLING_UPDATE: Final = "RollingUpdate"
_DEPLOYMENT_STRATEGY_TYPES: Final = ("Recreate", _ROLLING_UPDATE)
_DAEMON_SET_STRATEGY_TYPES: Final = (_ROLLING_UPDATE, "OnDelete")
_POD_MANAGEMENT_POLICIES: Final = ("OrderedReady", "Parallel")
_RETENTION_POLICIES: Final = ("Retain", "Delete")


class ReplicaSetStrategy(WorkloadStrategy[ReplicaSet]):
    """The strategy of ReplicaSets."""

    def set_defaults(self, replica_set: ReplicaSet) -> None:
        """Default `replicas` to 1, and set the defaults of the pod template."""
        replica_set["spec"].setdefault("replicas", 1)
        set_pod_spec_defaults(replica_set["spec"]["template"]["spec"])

    def validate(self, replica_set: ReplicaSet, errors: FieldErrorList) -> None:
        """Validate the spec, like `ValidateReplicaSetSpec`."""
        spec = replica_set["spec"]
        validate_non_negative_fields(spec, ("replicas", "minReadySeconds"), "spec", errors)
        validate_selector_and_template(spec, "deployment", errors)
        validate_template_always_restarts(spec["template"], "ReplicaSet", errors)


class DeploymentStrategy(WorkloadStrategy[Deployment]):
    """The strategy of Deployments."""

    def set_defaults(self, deployment: Deployment) -> None:
        """Set the defaults of the spec, like `SetDefaults_Deployment`."""
        spec = deployment["spec"]
        spec.setdefault("replicas", 1)
        spec.setdefault("revisionHistoryLimit", 10)
        spec.setdefault("progressDeadlineSeconds", 600)
        set_pod_spec_defaults(spec["template"]["spec"])
        strategy = spec.setdefault("strategy", {})
        if not strategy.get("type"):
            strategy["type"] = _ROLLING_UPDATE
        if strategy["type"] == _ROLLING_UPDATE:
            rolling = strategy.setdefault("rollingUpdate", {})
            rolling.setdefault("maxUnavailable", "25%")
            rolling.setdefault("maxSurge", "25%")

    def prepare_for_update(self, deployment: Deployment, old: Deployment) -> None:
        """Increment `generation` on an annotation change, since ReplicaSets inherit annotations."""
        super().prepare_for_update(deployment, old)
        metadata, old_metadata = deployment["metadata"], old["metadata"]
        if metadata.get("annotations") != old_metadata.get("annotations"):
            metadata["generation"] = old_metadata.get("generation", 0) + 1

    def prepare_for_status_update(self, deployment: Deployment, old: Deployment) -> None:
        """Keep a Deployment's stored spec and labels on a status update."""
        super().prepare_for_status_update(deployment, old)
        copy_or_remove_field(deployment["metadata"], old["metadata"], "labels")

    def validate(self, deployment: Deployment, errors: FieldErrorList) -> None:
        """Validate the spec, like `ValidateDeploymentSpec`."""
        spec = deployment["spec"]
        validate_non_negative_fields(spec, ("replicas",), "spec", errors)
        validate_selector_and_template(spec, "deployment", errors)
        validate_template_always_restarts(spec["template"], "ReplicaSet", errors)
        _validate_deployment_strategy(spec["strategy"], "spec.strategy", errors)
        fields = ("minReadySeconds", "revisionHistoryLimit", "progressDeadlineSeconds")
        validate_non_negative_fields(spec, fields, "spec", errors)
        deadline_s = spec["progressDeadlineSeconds"]
        if deadline_s <= spec.get("minReadySeconds", 0):
            detail = "must be greater than minReadySeconds"
            errors.invalid("spec.progressDeadlineSeconds", deadline_s, detail)


def _validate_deployment_strategy(
    strategy: api.DeploymentStrategy, path: str, errors: FieldErrorList
) -> None:
    rolling, field_path = strategy.get("rollingUpdate"), f"{path}.rollingUpdate"
    if strategy["type"] not in _DEPLOYMENT_STRATEGY_TYPES:
        errors.unsupported(
            path, update_strategy_with_go_field_names(strategy), _DEPLOYMENT_STRATEGY_TYPES
        )
    elif strategy["type"] != _ROLLING_UPDATE:
        if rolling is not None:
            detail = f"may not be specified when strategy `type` is '{strategy['type']}'"
            errors.forbidden(field_path, detail)
    elif rolling is not None:
        surge, unavailable = rolling["maxSurge"], rolling["maxUnavailable"]
        validate_int_or_percent(unavailable, f"{field_path}.maxUnavailable", errors)
        validate_int_or_percent(surge, f"{field_path}.maxSurge", errors)
        if not get_int_or_percent_value(surge) and not get_int_or_percent_value(unavailable):
            detail = "may not be 0 when `maxSurge` is 0"
            errors.invalid(f"{field_path}.maxUnavailable", unavailable, detail)
        validate_at_most_100_percent(unavailable, f"{field_path}.maxUnavailable", errors)


class DaemonSetStrategy(WorkloadStrategy[DaemonSet]):
    """The strategy of DaemonSets."""

    warns_about_name = False

    def set_defaults(self, daemon_set: DaemonSet) -> None:
        """Set the defaults of the spec, like `SetDefaults_DaemonSet`."""
        daemon_set["spec"].setdefault("revisionHistoryLimit", 10)
        set_pod_spec_defaults(daemon_set["spec"]["template"]["spec"])
        strategy = daemon_set["spec"].setdefault("updateStrategy", {})
        if not strategy.get("type"):
            strategy["type"] = _ROLLING_UPDATE
        if strategy["type"] == _ROLLING_UPDATE:
            rolling = strategy.setdefault("rollingUpdate", {})
            rolling.setdefault("maxUnavailable", 1)
            rolling.setdefault("maxSurge", 0)

    def prepare_for_create(self, daemon_set: DaemonSet) -> None:
        """Reset a new DaemonSet's status, and set its pod template generation to 1."""
        super().prepare_for_create(daemon_set)
        _set_daemon_set_template_generation(daemon_set, 1)

    def prepare_for_update(self, daemon_set: DaemonSet, old: DaemonSet) -> None:
        """Keep a DaemonSet's status, and increment its template generation on a template change."""
        super().prepare_for_update(daemon_set, old)
        generation = int(annotations_of(old).get(DAEMON_SET_GENERATION, "1"))
        is_new = not semantic_equal(
            daemon_set["spec"]["template"], old["spec"]["template"], POD_TEMPLATE
        )
        _set_daemon_set_template_generation(daemon_set, generation + is_new)

    def validate(self, daemon_set: DaemonSet, errors: FieldErrorList) -> None:
        """Validate the spec, like `ValidateDaemonSetSpec`."""
        spec = daemon_set["spec"]
        validate_selector_and_template(spec, "daemonset", errors)
        validate_template_always_restarts(spec["template"], "DaemonSet", errors)
        validate_non_negative_fields(spec, ("minReadySeconds",), "spec", errors)
        _validate_daemon_set_update_strategy(spec["updateStrategy"], "spec.updateStrategy", errors)
        validate_non_negative_fields(spec, ("revisionHistoryLimit",), "spec", errors)


def _set_daemon_set_template_generation(daemon_set: DaemonSet, generation: int) -> None:
    daemon_set["metadata"].setdefault("annotations", {})[DAEMON_SET_GENERATION] = f"{generation}"


def _validate_daemon_set_update_strategy(
    strategy: DaemonSetUpdateStrategy, path: str, errors: FieldErrorList
) -> None:
    if strategy["type"] not in _DAEMON_SET_STRATEGY_TYPES:
        errors.unsupported(
            path, update_strategy_with_go_field_names(strategy), _DAEMON_SET_STRATEGY_TYPES
        )
    elif strategy["type"] == _ROLLING_UPDATE:
        rolling, field_path = strategy["rollingUpdate"], f"{path}.rollingUpdate"
        surge, unavailable = rolling["maxSurge"], rolling["maxUnavailable"]
        for validate in (validate_int_or_percent, validate_at_most_100_percent):
            validate(unavailable, f"{field_path}.maxUnavailable", errors)
            validate(surge, f"{field_path}.maxSurge", errors)
        if get_int_or_percent_value(unavailable) and get_int_or_percent_value(surge):
            detail = "may not be set when maxUnavailable is non-zero"
            errors.invalid(f"{field_path}.maxSurge", surge, detail)
        elif not get_int_or_percent_value(unavailable) and not get_int_or_percent_value(surge):
            errors.required(f"{field_path}.maxUnavailable", "cannot be 0 when maxSurge is 0")


class ControllerRevisionStrategy(StatuslessStrategy[ControllerRevision]):
    """The strategy of ControllerRevisions, the template history of DaemonSets and StatefulSets."""

    def validate(self, revision: ControllerRevision, errors: FieldErrorList) -> None:
        """Validate a ControllerRevision's `revision`, and that its `data` is a JSON object."""
        if revision["revision"] < 0:
            errors.invalid("revision", revision["revision"], NOT_NEGATIVE)
        if revision.get("data") is None:
            errors.required("data", "data is mandatory")
        elif not isinstance(revision["data"], dict):
            errors.required("data", "data must be a valid JSON object")

    def validate_against_old_object(
        self, revision: ControllerRevision, old: ControllerRevision, errors: FieldErrorList
    ) -> None:
        """Validate that a ControllerRevision's `data` is unchanged."""
        if revision.get("data") != old.get("data"):
            errors.invalid("data", revision.get("data"), IMMUTABLE)


class StatefulSetStrategy(WorkloadStrategy[StatefulSet]):
    """The strategy of StatefulSets."""

    validate_name = staticmethod(formats.dns_label_error)
    immutable_fields = ("selector", "volumeClaimTemplates", "serviceName", "podManagementPolicy")

    def set_defaults(self, stateful_set: StatefulSet) -> None:
        """Set the defaults of the spec and the claim templates, like `SetDefaults_StatefulSet`."""
        spec = stateful_set["spec"]
        spec.setdefault("replicas", 1)
        spec.setdefault("podManagementPolicy", "OrderedReady")
        spec.setdefault("revisionHistoryLimit", 10)
        set_pod_spec_defaults(spec["template"]["spec"])
        strategy = spec.setdefault("updateStrategy", {})
        if not strategy.get("type"):
            strategy["type"] = _ROLLING_UPDATE
            strategy.setdefault("rollingUpdate", {})
        if strategy["type"] == _ROLLING_UPDATE and "rollingUpdate" in strategy:
            strategy["rollingUpdate"].setdefault("partition", 0)
            strategy["rollingUpdate"].setdefault("maxUnavailable", 1)
        retention = spec.setdefault("persistentVolumeClaimRetentionPolicy", {})
        retention.setdefault("whenDeleted", "Retain")
        retention.setdefault("whenScaled", "Retain")
        for claim in spec.get("volumeClaimTemplates", ()):
            claim |= {"kind": "PersistentVolumeClaim", "apiVersion": "v1"}
            claim["spec"].setdefault("volumeMode", "Filesystem")
            claim["status"] = {"phase": "Pending"}

    def validate(self, stateful_set: StatefulSet, errors: FieldErrorList) -> None:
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
        validate_non_negative_fields(spec, ("replicas", "minReadySeconds"), "spec", errors)
        validate_non_negative_fields(spec.get("ordinals", {}), ("start",), "spec.ordinals", errors)
        if service := spec.get("serviceName"):
            validate_string_format(service, formats.dns_label_error, "spec.serviceName", errors)
        validate_selector_and_template(
            {**spec, "template": _pod_template_with_claim_volumes(spec)}, "statefulset", errors
        )
        validate_template_always_restarts(spec["template"], "StatefulSet", errors)

    def validate_create(self, stateful_set: StatefulSet, errors: FieldErrorList) -> None:
        """Validate a new StatefulSet, including its `volumeClaimTemplates`, which are immutable."""
        self.validate(stateful_set, errors)
        for index, claim in enumerate(stateful_set["spec"].get("volumeClaimTemplates", ())):
            validate_pvc_spec(claim["spec"], f"spec.volumeClaimTemplates[{index}].spec", errors)

    def warnings(self, stateful_set: StatefulSet) -> Iterator[str]:
        """Warn about a StatefulSet's pod and claim templates, and an unlimited revision history."""
        yield from super().warnings(stateful_set)
        spec = stateful_set["spec"]
        for index, claim in enumerate(spec.get("volumeClaimTemplates", ())):
            yield from fractional_pvc_size_warnings(
                claim["spec"], f"spec.volumeClaimTemplates[{index}]"
            )
        if spec["revisionHistoryLimit"] < 0:
            yield (
                "spec.revisionHistoryLimit: a negative value retains all historical revisions; "
                "a value >= 0 is recommended"
            )


def _pod_template_with_claim_volumes(spec: StatefulSetSpec) -> PodTemplateSpec:
    """Return the pod template with a volume for each of the `volumeClaimTemplates`."""
    names = [claim["metadata"].get("name", "") for claim in spec.get("volumeClaimTemplates", ())]
    pod_spec = spec["template"]["spec"].copy()
    # The controller replaces these.
    pod_spec.pop("hostname", None)
    pod_spec.pop("subdomain", None)
    claimed = set(names)
    own_volumes = [
        volume for volume in pod_spec.get("volumes", ()) if volume["name"] not in claimed
    ]
    claims: list[Volume] = [
        {"name": name, "persistentVolumeClaim": {"claimName": name}} for name in names
    ]
    return {**spec["template"], "spec": {**pod_spec, "volumes": [*claims, *own_volumes]}}


def _validate_stateful_set_update_strategy(
    strategy: StatefulSetUpdateStrategy, path: str, errors: FieldErrorList
) -> None:
    rolling, field_path = strategy.get("rollingUpdate"), f"{path}.rollingUpdate"
    if strategy["type"] not in ("OnDelete", _ROLLING_UPDATE):
        errors.invalid(
            path,
            update_strategy_with_go_field_names(strategy),
            "must be 'RollingUpdate' or 'OnDelete'",
        )
    elif rolling is None:
        return
    elif strategy["type"] != _ROLLING_UPDATE:
        errors.invalid(field_path, rolling, "only allowed for updateStrategy 'RollingUpdate'")
    else:
        validate_non_negative_fields(rolling, ("partition",), field_path, errors)
        unavailable = rolling["maxUnavailable"]
        validate_int_or_percent(unavailable, f"{field_path}.maxUnavailable", errors)
        if not get_int_or_percent_value(unavailable):
            errors.invalid(f"{field_path}.maxUnavailable", unavailable, "cannot be 0")
        validate_at_most_100_percent(unavailable, f"{field_path}.maxUnavailable", errors)
