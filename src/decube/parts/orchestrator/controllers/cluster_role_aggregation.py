"""Shows in an aggregated ClusterRole the rules that it collects, for `kubectl describe`.

Permissions do not wait for this: the authorizer finds the rules itself.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.controllers.runtime.plan import Plan, change_of
from decube.parts.orchestrator.model.kinds import CLUSTER_ROLES
from decube.parts.orchestrator.registry.aggregated_roles import AGGREGATION_RULE, aggregated_rules

if TYPE_CHECKING:
    from collections.abc import Iterable

    from decube.objects.cache_entries import Entry
    from decube.parts.orchestrator.controllers.runtime.snapshot import Snapshot
    from decube.parts.orchestrator.model.kinds import ResourceKind
    from decube.parts.orchestrator.model.metadata import Object, ObjectKey
    from decube.parts.orchestrator.registry.storage.selection import ObjectView

_FIELD: Final = f'"{AGGREGATION_RULE}"'.encode()


class RoleAggregation:
    """Copies rules into the roles that select them."""

    kind = CLUSTER_ROLES
    uses: tuple[ResourceKind, ...] = ()
    specs_only: tuple[ResourceKind, ...] = ()

    def concerns(
        self, kind: ResourceKind, entry: Entry[ObjectView], world: Snapshot
    ) -> Iterable[ObjectKey]:
        """Return all aggregated roles."""
        return [
            kind.parse_key(one.row.key) for one in world.entries(kind) if _FIELD in one.row.value
        ]

    def plan(self, item: Object, world: Snapshot) -> Plan:
        """Return the change of the rules."""
        if AGGREGATION_RULE not in item:
            return Plan()
        rules = aggregated_rules(item, list(world.all(self.kind)))
        if rules == (item.get("rules") or []):
            return Plan()

        def change(role: Object) -> Object:
            is_same = role.get(AGGREGATION_RULE) == item[AGGREGATION_RULE]
            return {**role, "rules": rules} if is_same else role

        return Plan([change_of(item, change)])
