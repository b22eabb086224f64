"""Fills the `rules` of ClusterRoles that have an `aggregationRule`.

This is only for display, as in `kubectl describe`: the authorizer resolves aggregation itself.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Final, override

import msgspec

from decube.controllers.runtime.controller import Controller
from decube.controllers.runtime.indexes import ObjectIndex
from decube.controllers.runtime.plan import ReconcilePlan, plan_update
from decube.controllers.runtime.snapshot import new_partial_object_decoder
from decube.controllers.runtime.watches import Watch
from decube.kube.api import ClusterRole
from decube.kube.kinds import CLUSTER_ROLES
from decube.model.selector import LabelSelector, Selector
from decube.registry.aggregated_roles import aggregate_cluster_role_rules

if TYPE_CHECKING:
    from decube.controllers.runtime.snapshot import CachedObject, CacheSnapshot
    from decube.kube.metadata import ObjectKey


class _AggregationRule(msgspec.Struct, frozen=True, rename="camel"):
    cluster_role_selectors: tuple[LabelSelector, ...] | None = None


class _PartialClusterRole(msgspec.Struct, rename="camel"):
    aggregation_rule: _AggregationRule = _AggregationRule()


_AGGREGATION_RULE: Final = new_partial_object_decoder(_PartialClusterRole)


def _selectors_of(role: CachedObject[ClusterRole]) -> list[Selector]:
    rule = role.decode_selected_fields(_AGGREGATION_RULE).aggregation_rule
    return [source.selector() for source in rule.cluster_role_selectors or ()]


_ROLES_BY_SELECTOR: Final = ObjectIndex(CLUSTER_ROLES, _selectors_of)


def _map_to_aggregated_cluster_roles(
    changed: CachedObject[ClusterRole], snapshot: CacheSnapshot
) -> list[ObjectKey]:
    """Map a role to itself and to the roles that select it, directly or through others."""
    roles, selectors = [changed], list(_ROLES_BY_SELECTOR.count_by_value(snapshot))
    for role in roles:  # The list grows.
        for selector in [selector for selector in selectors if selector.matches(role.labels)]:
            selectors.remove(selector)  # Roles can select each other.
            roles += _ROLES_BY_SELECTOR.find(snapshot, selector)
    return [role.key for role in roles]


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
