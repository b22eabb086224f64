"""How applications and their backups read the orchestrator's objects."""

from __future__ import annotations

from typing import TYPE_CHECKING, Protocol

if TYPE_CHECKING:
    from decube.kube.kinds import ResourceKind


class ObjectLister(Protocol):
    """Reads Kubernetes objects from the watch caches."""

    async def list_objects[ObjectT](
        self, kind: ResourceKind[ObjectT], namespace: str = ""
    ) -> list[ObjectT]:
        """Return the objects of a namespace, or of all."""

    async def list_with_labels[ObjectT](
        self, kind: ResourceKind[ObjectT], namespace: str, labels: frozenset[str]
    ) -> list[ObjectT]:
        """Return those that have all of these labels."""
