"""What most core kinds have in common."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.parts.orchestrator.registry.strategies.base import Data, Strategy, keep

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.metadata import Object


class CoreRules(Strategy):
    """A kind whose status can be written together with metadata, as nodes do it."""

    has_generation = False

    def prepare_for_status_update(self, item: Object, before: Object) -> None:
        """Keep the spec."""
        keep(item, before, "spec")
        keep(item["metadata"], before["metadata"], "ownerReferences")


__all__ = ["CoreRules", "Data"]
