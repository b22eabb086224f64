"""The rules of DaemonSets and ControllerRevisions."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.model.api import (
    ControllerRevision,
    DaemonSet,
)
from decube.parts.orchestrator.model.field_errors import IMMUTABLE
from decube.parts.orchestrator.model.workloads import DAEMON_SET_GENERATION
from decube.parts.orchestrator.registry.strategies.base import StatuslessStrategy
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
    from decube.parts.orchestrator.model.api import (
        DaemonSetUpdateStrategy,
    )
    from decube.parts.orchestrator.model.field_errors import FieldErrors
_ROLLING_UPDATE: Final = "RollingUpdate"
_DAEMON_SET_STRATEGY_TYPES: Final = (_ROLLING_UPDATE, "OnDelete")


class DaemonSetStrategy(WorkloadStrategy[DaemonSet]):
    """The strategy of DaemonSets."""

    def set_defaults(self, daemon_set: DaemonSet) -> None:
        """Set the defaults of the spec, like `SetDefaults_DaemonSet`."""
        daemon_set["spec"].setdefault("revisionHistoryLimit", 10)
        default_pod_spec(daemon_set["spec"]["template"]["spec"])
        strategy = daemon_set["spec"].setdefault("updateStrategy", {})
        if not strategy.get("type"):
            strategy["type"] = _ROLLING_UPDATE
        if strategy["type"] == _ROLLING_UPDATE:
            rolling = strategy.setdefault("rollingUpdate", {})
            rolling.setdefault("maxUnavailable", 1)
            rolling.setdefault("maxSurge", 0)

    def prepare_for_create(self, daemon_set: DaemonSet) -> None:
        """Reset the status, and set the template generation to 1."""
        super().prepare_for_create(daemon_set)
        _set_template_generation(daemon_set, 1)

    def prepare_for_update(self, daemon_set: DaemonSet, old: DaemonSet) -> None:
        """Restore the status, and increment the template generation if the template changed."""
        super().prepare_for_update(daemon_set, old)
        generation = int(old["metadata"].get("annotations", {}).get(DAEMON_SET_GENERATION, "1"))
        is_new = daemon_set["spec"]["template"] != old["spec"]["template"]
        _set_template_generation(daemon_set, generation + is_new)

    def validate(self, daemon_set: DaemonSet, errors: FieldErrors) -> None:
        """Validate the spec, like `ValidateDaemonSetSpec`."""
        spec = daemon_set["spec"]
        validate_selector_and_template(spec, "daemonset", errors)
        validate_long_running(spec["template"], "DaemonSet", errors)
        validate_non_negative(spec, ("minReadySeconds",), "spec", errors)
        _validate_daemon_set_update_strategy(spec["updateStrategy"], "spec.updateStrategy", errors)
        validate_non_negative(spec, ("revisionHistoryLimit",), "spec", errors)


def _set_template_generation(daemon_set: DaemonSet, generation: int) -> None:
    daemon_set["metadata"].setdefault("annotations", {})[DAEMON_SET_GENERATION] = f"{generation}"


def _validate_daemon_set_update_strategy(
    strategy: DaemonSetUpdateStrategy, path: str, errors: FieldErrors
) -> None:
    if strategy["type"] not in _DAEMON_SET_STRATEGY_TYPES:
        errors.unsupported(path, update_strategy_as_go(strategy), _DAEMON_SET_STRATEGY_TYPES)
    elif strategy["type"] == _ROLLING_UPDATE:
        rolling, field_path = strategy["rollingUpdate"], f"{path}.rollingUpdate"
        surge, unavailable = rolling["maxSurge"], rolling["maxUnavailable"]
        for validate in (validate_int_or_percent, validate_at_most_100_percent):
            validate(unavailable, f"{field_path}.maxUnavailable", errors)
            validate(surge, f"{field_path}.maxSurge", errors)
        if int_or_percent_value(unavailable) and int_or_percent_value(surge):
            detail = "may not be set when maxUnavailable is non-zero"
            errors.invalid(f"{field_path}.maxSurge", surge, detail)
        elif not int_or_percent_value(unavailable) and not int_or_percent_value(surge):
            errors.required(f"{field_path}.maxUnavailable", "cannot be 0 when maxSurge is 0")


class ControllerRevisionStrategy(StatuslessStrategy[ControllerRevision]):
    """The strategy of ControllerRevisions, the template history of DaemonSets and StatefulSets."""

    def validate(self, revision: ControllerRevision, errors: FieldErrors) -> None:
        """Validate `revision`, and that `data` is a JSON object."""
        validate_non_negative(revision, ("revision",), "", errors)
        if revision.get("data") is None:
            errors.required("data", "data is mandatory")
        elif not isinstance(revision["data"], dict):
            errors.required("data", "data must be a valid JSON object")

    def validate_transition(
        self, revision: ControllerRevision, old: ControllerRevision, errors: FieldErrors
    ) -> None:
        """Validate that `data` is unchanged."""
        if revision.get("data") != old.get("data"):
            errors.invalid("data", revision.get("data"), IMMUTABLE)
