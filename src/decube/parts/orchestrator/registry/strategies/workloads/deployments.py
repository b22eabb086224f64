"""The rules of Deployments and ReplicaSets."""

from __future__ import annotations

from typing import TYPE_CHECKING, ClassVar, Final

from decube.parts.orchestrator.registry.strategies.base import keep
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
from decube.parts.orchestrator.validation.values import check_not_negative

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.field_errors import FieldErrors
    from decube.parts.orchestrator.model.metadata import Object

_ROLLING: Final = "RollingUpdate"
_TYPES: Final = ("Recreate", _ROLLING)


class ReplicaSets(PodOwner):
    """A number of equal pods."""

    defaults: ClassVar[dict[str, object]] = {"replicas": 1}

    def validate(self, item: Object, causes: FieldErrors) -> None:
        """Check the spec."""
        spec = item["spec"]
        check_not_negative(spec, ("replicas", "minReadySeconds"), "spec", causes)
        check_selection(spec, "deployment", causes)
        check_always(spec, "ReplicaSet", causes)


class Deployments(PodOwner):
    """Pods that are replaced when their template changes."""

    defaults: ClassVar[dict[str, object]] = {
        "replicas": 1,
        "revisionHistoryLimit": 10,
        "progressDeadlineSeconds": 600,
    }

    def set_defaults(self, item: Object) -> None:
        """Set the defaults, and how pods are replaced."""
        super().set_defaults(item)
        strategy = item["spec"].setdefault("strategy", {})
        if not strategy.get("type"):
            strategy["type"] = _ROLLING
        if strategy["type"] == _ROLLING:
            rolling = strategy.setdefault("rollingUpdate", {})
            rolling.setdefault("maxUnavailable", "25%")
            rolling.setdefault("maxSurge", "25%")

    def prepare_for_update(self, item: Object, before: Object) -> None:
        """Count changes of annotations too, because the ReplicaSets get them."""
        super().prepare_for_update(item, before)
        metadata, earlier = item["metadata"], before["metadata"]
        if metadata.get("annotations") != earlier.get("annotations"):
            metadata["generation"] = earlier.get("generation", 0) + 1

    def prepare_for_status_update(self, item: Object, before: Object) -> None:
        """Keep the labels too."""
        super().prepare_for_status_update(item, before)
        keep(item["metadata"], before["metadata"], "labels")

    def validate(self, item: Object, causes: FieldErrors) -> None:
        """Check the spec."""
        spec = item["spec"]
        check_not_negative(spec, ("replicas",), "spec", causes)
        check_selection(spec, "deployment", causes)
        check_always(spec, "ReplicaSet", causes)
        _check_strategy(spec["strategy"], "spec.strategy", causes)
        names = ("minReadySeconds", "revisionHistoryLimit", "progressDeadlineSeconds")
        check_not_negative(spec, names, "spec", causes)
        deadline_s = spec["progressDeadlineSeconds"]
        if deadline_s <= spec.get("minReadySeconds", 0):
            text = "must be greater than minReadySeconds"
            causes.invalid("spec.progressDeadlineSeconds", deadline_s, text)


def _check_strategy(strategy: Object, at: str, causes: FieldErrors) -> None:
    rolling, field = strategy.get("rollingUpdate"), f"{at}.rollingUpdate"
    if strategy["type"] not in _TYPES:
        causes.unsupported(at, shown_strategy(strategy), _TYPES)
    elif strategy["type"] != _ROLLING:
        if rolling is not None:
            text = f"may not be specified when strategy `type` is '{strategy['type']}'"
            causes.forbidden(field, text)
    elif rolling is not None:
        surge, missing = rolling["maxSurge"], rolling["maxUnavailable"]
        check_portion(missing, f"{field}.maxUnavailable", causes)
        check_portion(surge, f"{field}.maxSurge", causes)
        if not amount(surge) and not amount(missing):
            text = "may not be 0 when `maxSurge` is 0"
            causes.invalid(f"{field}.maxUnavailable", missing, text)
        check_not_above_all(missing, f"{field}.maxUnavailable", causes)
