"""Finds the backups and images that a purge of this machine would delete."""

from __future__ import annotations

import asyncio
from contextlib import closing, suppress
from typing import TYPE_CHECKING

import msgspec

from decube.client.kubernetes.client import KubernetesClient
from decube.client.kubernetes.kubeconfig import load_client_config
from decube.installation.local_server import LocalServer
from decube.kit.errors import DecubeError
from decube.model.joining import RETIREMENTS_ROUTE, Retirement

if TYPE_CHECKING:
    from pathlib import Path

    from decube.installation.layout import Layout


def list_backup_folders(layout: Layout) -> list[Path]:
    """Return the folders with this server's backups, and with the copies of other servers'."""
    own = {path.parent for path in layout.server_data.glob("backups/*")}
    return sorted({*own, *layout.agent_data.glob("copies/*")})


def ask_for_only_copies(layout: Layout) -> tuple[str, ...]:
    """Return what no other machine has, if this one runs a server that its cluster can spare."""

    async def ask(name: str) -> Retirement:
        config = load_client_config(LocalServer(layout.server_data).kubeconfig)
        with closing(KubernetesClient(config)) as api:
            response = await api.call("POST", f"{RETIREMENTS_ROUTE}{name}?dryRun=All", {})
        return msgspec.convert(response, Retirement)

    with suppress(DecubeError):  # A broken or retired server does not prevent the removal.
        if (installation := layout.read_installation()) and "server" in installation.roles:
            return asyncio.run(ask(installation.name)).only_copies.names
    return ()
