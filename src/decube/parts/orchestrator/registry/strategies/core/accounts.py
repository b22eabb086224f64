"""ServiceAccounts."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.parts.orchestrator.registry.strategies.base import Data

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.metadata import Object


class ServiceAccounts(Data):
    """The rules of ServiceAccounts, which refer to Secrets by their names only."""

    def set_defaults(self, item: Object) -> None:
        """Remove everything else from the references."""
        if "secrets" in item:
            item["secrets"] = [
                {"name": secret["name"]} if secret.get("name") else {} for secret in item["secrets"]
            ]
