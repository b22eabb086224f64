"""Fallback policies, which count only for pods whose ingress no ordinary policy restricts."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, cast

from decube.kube.metadata import annotations_of

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.kube.metadata import AnyObject, Object

FALLBACK_ANNOTATION: Final = "decube.io/fallback"


def is_fallback(policy: AnyObject) -> bool:
    """Return whether a NetworkPolicy yields to ordinary ones. One for egress cannot."""
    is_marked = annotations_of(policy).get(FALLBACK_ANNOTATION) == "true"
    return is_marked and _directions_of(policy) == ["Ingress"]


def effective_policies[PolicyT: AnyObject](selecting: Sequence[PolicyT]) -> list[PolicyT]:
    """Return those that count of the policies that select a pod."""
    ordinary = [policy for policy in selecting if not is_fallback(policy)]
    is_restricted = any("Ingress" in _directions_of(policy) for policy in ordinary)
    return ordinary if is_restricted else list(selecting)


def _directions_of(policy: AnyObject) -> list[str]:
    return list(cast("Object", policy).get("spec", {}).get("policyTypes") or ())
