"""Finds the aggregated ClusterRoles that collect all rules, for servers without the orchestrator.

Release a9347073 dropped a misspelled field of a selector, which left it empty. With the
orchestrator, a migration marks such roles instead.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from decube.model.problems import Problem

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.access.authorization.policies import PolicyCaches

COLLECTS_ALL_RULES: Final = (
    "collects the rules of all ClusterRoles, because one of its selectors is empty, "
    "which a misspelled field may have caused"
)
EMPTY_SELECTOR_REMEDY: Final = (
    "correct it with `decube access apply`; to select all roles on purpose, require that an "
    "unused label `DoesNotExist`"
)


def has_empty_selector(role: Mapping[str, Any]) -> bool:
    """Return whether a ClusterRole, as JSON, aggregates with a selector that matches all roles."""
    selectors = (role.get("aggregationRule") or {}).get("clusterRoleSelectors") or ()
    return any(not any(selector.values()) for selector in selectors)


def find_roles_with_empty_selector(policies: PolicyCaches) -> list[Problem]:
    """Return a problem for each such role."""
    return [
        Problem(
            kind="ClusterRole",
            resource="clusterroles",
            name=entry.view.name,
            severity="warning",
            reason="EmptySelector",
            message=COLLECTS_ALL_RULES,
            next_step=EMPTY_SELECTOR_REMEDY,
        )
        for entry in policies.cluster_roles.entries()
        if any(selector.is_everything for selector in entry.view.selectors or ())
    ]
