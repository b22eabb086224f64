"""ServiceAccounts."""

from __future__ import annotations

from decube.parts.orchestrator.model.api import ServiceAccount
from decube.parts.orchestrator.registry.strategies.base import StatuslessStrategy


class ServiceAccountStrategy(StatuslessStrategy[ServiceAccount]):
    """The strategy of ServiceAccounts."""

    def set_defaults(self, account: ServiceAccount) -> None:
        """Reduce each reference in `secrets` to its name."""
        if "secrets" in account:
            account["secrets"] = [
                {"name": secret["name"]} if secret.get("name") else {}
                for secret in account["secrets"]
            ]
