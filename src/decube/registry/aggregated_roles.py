"""Computes the rules of an aggregated ClusterRole."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.kube.metadata import name_of
from decube.model.selector import Selector, read_selector

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from decube.kube.api import ClusterRole, PolicyRule


AGGREGATION_RULE: Final = "aggregationRule"


def aggregate_cluster_role_rules(
    role: ClusterRole, select_roles: Callable[[Selector], Iterable[ClusterRole]]
) -> list[PolicyRule]:
    """Return the distinct rules of the ClusterRoles that `aggregationRule` selects, recursively."""
    selected, pending = {name_of(role): role}, [role]
    while pending:
        sources = pending.pop().get(AGGREGATION_RULE, {}).get("clusterRoleSelectors") or ()
        for source in sources:
            for candidate in select_roles(read_selector(source)):
                if name_of(candidate) not in selected:
                    selected[name_of(candidate)] = candidate
                    pending.append(candidate)
    leaves = (source for _, source in sorted(selected.items()) if AGGREGATION_RULE not in source)
    rules = (rule for source in leaves for rule in source.get("rules") or ())
    return list({repr(sorted(rule.items())): rule for rule in rules}.values())
