"""The disruption budgets that preemption respects if it can."""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec

from decube.model.label_selector import LabelSelector

if TYPE_CHECKING:
    from decube.parts.orchestrator.scheduler.pod_info import Demand


class BudgetSpec(msgspec.Struct, frozen=True):
    """The pods of a budget."""

    selector: LabelSelector | None = None


class BudgetStatus(msgspec.Struct, frozen=True, rename="camel"):
    """How many of its pods may be deleted now."""

    disruptions_allowed: int = 0


class Budget(msgspec.Struct, frozen=True):
    """A disruption budget."""

    spec: BudgetSpec = BudgetSpec()
    status: BudgetStatus = BudgetStatus()


class Budgets(dict[tuple[str, str], Budget]):
    """All budgets, by namespace and name."""

    def protect(self, demand: Demand) -> bool:
        """Return whether a pod should stay."""
        return any(
            namespace == demand.namespace
            and budget.status.disruptions_allowed <= 0
            and budget.spec.selector is not None
            and budget.spec.selector.selector().matches(demand.labels)
            for (namespace, _), budget in self.items()
        )
