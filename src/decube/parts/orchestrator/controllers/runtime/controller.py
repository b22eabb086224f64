"""The base of controllers that look only at the object that has changed."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterable

    from decube.objects.cache_entries import Entry
    from decube.parts.orchestrator.controllers.runtime.snapshot import Snapshot
    from decube.parts.orchestrator.model.kinds import ResourceKind
    from decube.parts.orchestrator.model.metadata import ObjectKey
    from decube.parts.orchestrator.registry.storage.selection import ObjectView


class OwnChanges:
    """Plans for an object when it changes. Other kinds that it `uses` matter only then."""

    kind: ResourceKind
    uses: tuple[ResourceKind, ...] = ()
    specs_only: tuple[ResourceKind, ...] = ()

    def concerns(
        self, kind: ResourceKind, entry: Entry[ObjectView], world: Snapshot
    ) -> Iterable[ObjectKey]:
        """Return the object itself."""
        if kind is self.kind:
            yield kind.parse_key(entry.row.key)
