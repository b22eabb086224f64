"""Fills the `rules` of ClusterRoles that have an `aggregationRule`.

This is only for display, as in `kubectl describe`: the authorizer resolves aggregation itself.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Final

import msgspec
from typing_extensions import override

from decube.parts.orchestrator.controllers.runtime.controller import Controller
from decube.parts.orchestrator.controllers.runtime.indexes import ObjectIndex
from decube.parts.orchestrator.controllers.runtime.plan import ReconcilePlan, plan_update
from decube.parts.orchestrator.controllers.runtime.snapshot import new_partial_object_decoder
from decube.parts.orchestrator.controllers.runtime.watches import Watch
from decube.parts.orchestrator.model.api import ClusterRole
from decube.parts.orchestrator.model.kinds import CLUSTER_ROLES
from decube.parts.orchestrator.registry.aggregated_roles import aggregate_cluster_role_rules

if TYPE_CHECKING:
    from decube.parts.orchestrator.controllers.runtime.snapshot import CachedObject, CacheSnapshot
    from decube.parts.orchestrator.model.metadata import ObjectKey


class _PartialClusterRole(msgspec.Struct, rename="camel"):
    aggregation_rule: msgspec.Raw = msgspec.Raw(b"")


_AGGREGATION_RULE: Final = new_partial_object_decoder(_PartialClusterRole)
_ROLES_BY_IS_AGGREGATED: Final = ObjectIndex(
    CLUSTER_ROLES,
    lambda role: [bool(role.decode_selected_fields(_AGGREGATION_RULE).aggregation_rule)],
)


def _map_to_aggregated_cluster_roles(
    _: CachedObject[ClusterRole], snapshot: CacheSnapshot
) -> list[ObjectKey]:
    return _ROLES_BY_IS_AGGREGATED.find_keys(snapshot, value=True)


class ClusterRoleAggregationController(Controller[ClusterRole]):
    """Copies the rules of the selected ClusterRoles into an aggregated one."""

    name = "clusterrole-aggregation-controller"
    field_manager = name
    kind = CLUSTER_ROLES
    watches = (Watch(CLUSTER_ROLES, _map_to_aggregated_cluster_roles),)

    @override
    def plan(self, role: ClusterRole, snapshot: CacheSnapshot) -> ReconcilePlan:
        if "aggregationRule" not in role:
            return ReconcilePlan()
        rules = aggregate_cluster_role_rules(
            role, partial(snapshot.list_by_selector, CLUSTER_ROLES, "")
        )
        if rules == (role.get("rules") or []):
            return ReconcilePlan()

        def mutate(current: ClusterRole) -> ClusterRole:
            is_unchanged = current.get("aggregationRule") == role["aggregationRule"]
            return {**current, "rules": rules} if is_unchanged else current

        return ReconcilePlan([plan_update(role, mutate)])
