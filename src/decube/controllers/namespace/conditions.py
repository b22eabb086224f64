"""The conditions that say what holds up the deletion of a namespace."""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING, Final

from decube.kube.conditions import find_condition

if TYPE_CHECKING:
    from collections.abc import Iterable

    from decube.kube.api import NamespaceCondition, NamespaceStatus
    from decube.kube.kinds import ResourceKind

_OK_CONDITIONS: Final = {
    "NamespaceDeletionDiscoveryFailure": (
        "ResourcesDiscovered",
        "All resources successfully discovered",
    ),
    "NamespaceDeletionGroupVersionParsingFailure": (
        "ParsedGroupVersions",
        "All legacy kube types successfully parsed",
    ),
    "NamespaceDeletionContentFailure": (
        "ContentDeleted",
        "All content successfully deleted, may be waiting on finalization",
    ),
    "NamespaceContentRemaining": ("ContentRemoved", "All content successfully removed"),
    "NamespaceFinalizersRemaining": (
        "ContentHasNoFinalizers",
        "All content-preserving finalizers finished",
    ),
}
"""The reason and message of each condition type while its status is False."""


class RemainingNamespaceContent:
    """The objects, finalizers and errors that block a namespace's deletion. Falsy if none."""

    def __init__(self) -> None:
        self.undiscovered: list[str] = []
        """The APIServices whose servers cannot be asked."""
        self.failures: list[str] = []
        """The errors of deletions and of extension servers."""
        self.resources: Counter[str] = Counter()
        self._finalizers: Counter[str] = Counter()

    def __bool__(self) -> bool:
        return bool(self.resources or self.undiscovered or self.failures)

    def add(self, kind: ResourceKind, finalizers: Iterable[str]) -> None:
        """Count an object that remains in the terminating namespace, and its finalizers."""
        self.resources[f"{kind.resource}.{kind.group}"] += 1
        self._finalizers.update(finalizers)

    def merge(self, other: RemainingNamespaceContent) -> None:
        """Add the resources and failures of another part of the content."""
        self.resources += other.resources
        self.failures += other.failures

    def blocking_conditions(self) -> dict[str, tuple[str, str]]:
        """Return the reason and message of each condition that blocks the namespace's deletion."""
        blockers = {}
        if self.undiscovered:
            message = (
                f"Discovery failed for some groups, {len(self.undiscovered)} failing: repair or "
                f"delete the APIService {', '.join(sorted(self.undiscovered))}"
            )
            blockers["NamespaceDeletionDiscoveryFailure"] = ("DiscoveryFailed", message)
        if self.failures:
            blockers["NamespaceDeletionContentFailure"] = (
                "ContentDeletionFailed",
                f"Failed to delete all resource types, {len(self.failures)} remaining: "
                + ", ".join(sorted(self.failures)),
            )
        if self.resources:
            summary = _format_remaining_resource_counts(self.resources, "has")
            message = f"Some resources are remaining: {summary}"
            blockers["NamespaceContentRemaining"] = ("SomeResourcesRemain", message)
        if self._finalizers:
            summary = _format_remaining_resource_counts(self._finalizers, "in")
            message = f"Some content in the namespace has finalizers remaining: {summary}"
            blockers["NamespaceFinalizersRemaining"] = ("SomeFinalizersRemain", message)
        return blockers


def _format_remaining_resource_counts(counts: Counter[str], word: str) -> str:
    return ", ".join(
        f"{name} {word} {count} resource instances" for name, count in sorted(counts.items())
    )


def namespace_deletion_conditions(
    old_status: NamespaceStatus, remaining: RemainingNamespaceContent, now: str
) -> list[NamespaceCondition]:
    """Return all conditions of a terminating namespace."""
    blockers = remaining.blocking_conditions()
    conditions: list[NamespaceCondition] = []
    for condition_type, (reason, message) in (_OK_CONDITIONS | blockers).items():
        status = "True" if condition_type in blockers else "False"
        old = find_condition(old_status.get("conditions"), condition_type)
        conditions.append(
            {
                "type": condition_type,
                "status": status,
                "lastTransitionTime": old["lastTransitionTime"]
                if old.get("status") == status
                else now,
                "reason": reason,
                "message": message,
            }
        )
    return conditions
