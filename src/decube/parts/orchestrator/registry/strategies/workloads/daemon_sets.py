"""The rules of DaemonSets and ControllerRevisions."""

from __future__ import annotations

from typing import TYPE_CHECKING, ClassVar, Final

from decube.parts.orchestrator.model.field_errors import IMMUTABLE
from decube.parts.orchestrator.model.workloads import DAEMON_SET_GENERATION
from decube.parts.orchestrator.registry.strategies.base import Data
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
_TYPES: Final = (_ROLLING, "OnDelete")


class DaemonSets(PodOwner):
    """One pod on each node."""

    defaults: ClassVar[dict[str, object]] = {"revisionHistoryLimit": 10}

    def set_defaults(self, item: Object) -> None:
        """Set the defaults, and how pods are replaced."""
        super().set_defaults(item)
        strategy = item["spec"].setdefault("updateStrategy", {})
        if not strategy.get("type"):
            strategy["type"] = _ROLLING
        if strategy["type"] == _ROLLING:
            rolling = strategy.setdefault("rollingUpdate", {})
            rolling.setdefault("maxUnavailable", 1)
            rolling.setdefault("maxSurge", 0)

    def prepare_for_create(self, item: Object) -> None:
        """Begin to count the templates."""
        super().prepare_for_create(item)
        _set_generation(item, 1)

    def prepare_for_update(self, item: Object, before: Object) -> None:
        """Count a new template."""
        super().prepare_for_update(item, before)
        number = int(before["metadata"].get("annotations", {}).get(DAEMON_SET_GENERATION, "1"))
        is_new = item["spec"]["template"] != before["spec"]["template"]
        _set_generation(item, number + is_new)

    def validate(self, item: Object, causes: FieldErrors) -> None:
        """Check the spec."""
        spec = item["spec"]
        check_selection(spec, "daemonset", causes)
        check_always(spec, "DaemonSet", causes)
        check_not_negative(spec, ("minReadySeconds",), "spec", causes)
        _check_strategy(spec["updateStrategy"], "spec.updateStrategy", causes)
        check_not_negative(spec, ("revisionHistoryLimit",), "spec", causes)


def _set_generation(item: Object, number: int) -> None:
    item["metadata"].setdefault("annotations", {})[DAEMON_SET_GENERATION] = f"{number}"


def _check_strategy(strategy: Object, at: str, causes: FieldErrors) -> None:
    if strategy["type"] not in _TYPES:
        causes.unsupported(at, shown_strategy(strategy), _TYPES)
    elif strategy["type"] == _ROLLING:
        rolling, field = strategy["rollingUpdate"], f"{at}.rollingUpdate"
        surge, missing = rolling["maxSurge"], rolling["maxUnavailable"]
        for check in (check_portion, check_not_above_all):
            check(missing, f"{field}.maxUnavailable", causes)
            check(surge, f"{field}.maxSurge", causes)
        if amount(missing) and amount(surge):
            text = "may not be set when maxUnavailable is non-zero"
            causes.invalid(f"{field}.maxSurge", surge, text)
        elif not amount(missing) and not amount(surge):
            causes.required(f"{field}.maxUnavailable", "cannot be 0 when maxSurge is 0")


class ControllerRevisions(Data):
    """An earlier template of a DaemonSet or StatefulSet."""

    def validate(self, item: Object, causes: FieldErrors) -> None:
        """Check the number and the content."""
        check_not_negative(item, ("revision",), "", causes)
        if item.get("data") is None:
            causes.required("data", "data is mandatory")
        elif not isinstance(item["data"], dict):
            causes.required("data", "data must be a valid JSON object")

    def validate_transition(self, item: Object, before: Object, causes: FieldErrors) -> None:
        """Check that only the number changes."""
        if item.get("data") != before.get("data"):
            causes.invalid("data", item.get("data"), IMMUTABLE)
