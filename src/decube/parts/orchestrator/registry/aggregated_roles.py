"""Computes the rules of an aggregated ClusterRole."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.model.selector import read_selector
from decube.parts.orchestrator.model.metadata import labels_of, name_of

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.parts.orchestrator.model.api import ClusterRole, PolicyRule


AGGREGATION_RULE: Final = "aggregationRule"


def aggregated_rules(role: ClusterRole, roles: Sequence[ClusterRole]) -> list[PolicyRule]:
    """Return the distinct rules of the ClusterRoles that `aggregationRule` selects, recursively."""
    selected, pending = {name_of(role): role}, [role]
    while pending:
        sources = pending.pop().get(AGGREGATION_RULE, {}).get("clusterRoleSelectors") or ()
        selectors = [read_selector(source) for source in sources]
        for candidate in roles if selectors else ():
            name, labels = name_of(candidate), labels_of(candidate)
            if name not in selected and any(selector.matches(labels) for selector in selectors):
                selected[name] = candidate
                pending.append(candidate)
    leaves = (source for _, source in sorted(selected.items()) if AGGREGATION_RULE not in source)
    rules = (rule for source in leaves for rule in source.get("rules") or ())
    return list({repr(sorted(rule.items())): rule for rule in rules}.values())
