"""What the checks know about this machine before they run."""

from __future__ import annotations

import os
from dataclasses import dataclass
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping
    from pathlib import Path

    from decube.client.rest import RestClient
    from decube.config.load import LoadedSettings
    from decube.config.settings import Settings
    from decube.installation.layout import Installation, Layout
    from decube.installation.local_server import LocalServer


@dataclass(frozen=True, kw_only=True)
class Target:
    """The parts of DeCube on this machine."""

    layout: Layout
    installation: Installation | None = None
    server: LocalServer | None = None
    loaded: LoadedSettings | None = None
    """The server's settings, unless they are invalid."""
    environment: Mapping[str, str]
    """The variables of the services, as far as they are known."""
    configuration_error: str = ""
    health: str | None = None
    """Why the server is unhealthy, "" if it is healthy, None if none responds."""
    agent_data: Path | None = None
    server_urls: tuple[str, ...] = ()
    """The REST APIs of servers on other machines, which an executor uses."""
    login: Callable[[], RestClient] | None = None
    """Opens a client with the user's login, if this machine shows no cluster of its own."""
    config_file: Path | None = None
    is_selected: bool = False
    """Whether the user has named a server, so that the machine's services are of no concern."""
    is_restricted: bool = False
    """Whether this user cannot read the files of the installation."""

    @property
    def settings(self) -> Settings | None:
        """The server's settings, unless they are invalid."""
        return None if self.loaded is None else self.loaded.settings

    @property
    def may_run_pods(self) -> bool:
        """Whether this machine is a node, or is blank and could become one."""
        return self.agent_data is not None or not (
            self.installation or self.server or self.is_selected or self.login
        )

    @property
    def api(self) -> LocalServer | None:
        """The server, if its REST API responds."""
        is_up = self.server is not None and self.health is not None and self.server.has_rest_api
        return self.server if is_up else None

    @property
    def agent_kubeconfig(self) -> Path | None:
        """The credentials with which this machine has joined as a node."""
        file = self.agent_data / "kubeconfig" if self.agent_data else None
        return file if file and os.access(file, os.R_OK) else None

    @property
    def kubeconfig(self) -> Path | None:
        """The best credentials for the Kubernetes API on this machine."""
        if self.api is not None and "kubernetes" in self.api.info()["apis"]:
            return self.api.kubeconfig
        return self.agent_kubeconfig
