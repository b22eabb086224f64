"""Tells whether an update of a role or binding only takes access away. Pure.

A full store accepts such an update. Each one leaves less to withdraw, so they cannot go on filling
the store.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.access.authorization.escalation import missing_actions
from decube.access.authorization.rules import RuleSet
from decube.access.authorization.types import AnyBinding, AnyRole, ClusterRole
from decube.kit.errors import Denied

if TYPE_CHECKING:
    from decube.model.selector import LabelSelector


def only_withdraws(old: AnyRole | AnyBinding, new: AnyRole | AnyBinding) -> bool:
    """Return whether `new` grants less than `old`, and nothing that `old` does not."""
    try:
        return _grants_at_most(new, old) and not _grants_at_most(old, new)
    except Denied:  # The rules are too many to compare.
        return False


def _grants_at_most(item: AnyRole | AnyBinding, limit: AnyRole | AnyBinding) -> bool:
    if isinstance(item, AnyBinding) and isinstance(limit, AnyBinding):
        return _subject_keys(item) <= _subject_keys(limit)
    if isinstance(item, AnyBinding) or isinstance(limit, AnyBinding):
        return False
    # Labels and selectors decide which ClusterRoles get the rules of others.
    return (
        item.metadata.labels.items() <= limit.metadata.labels.items()
        and all(selector in _selectors(limit) for selector in _selectors(item))
        and not missing_actions(RuleSet(limit.rules or ()), item.rules or ())
    )


def _subject_keys(binding: AnyBinding) -> set[str]:
    return {subject.key(binding.metadata.namespace) for subject in binding.subjects or ()}


def _selectors(role: AnyRole) -> tuple[LabelSelector, ...]:
    if isinstance(role, ClusterRole) and role.aggregation_rule is not None:
        return role.aggregation_rule.cluster_role_selectors
    return ()
