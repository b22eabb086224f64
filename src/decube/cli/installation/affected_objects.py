"""The part of `decube upgrade --dry-run` that lists the objects which this release migrates."""

import os
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING

import msgspec

from decube.cli.kubernetes.options import Cluster, Session
from decube.cli.terminal.output import print_line, print_object
from decube.cli.terminal.table import escape_controls
from decube.client.rest import DEFAULT_ADDRESS, RestClient
from decube.installation.layout import Layout
from decube.installation.local_server import LocalServer
from decube.kit.clock import SystemClock
from decube.kit.errors import DecubeError, NotFound

if TYPE_CHECKING:
    from decube.orchestrator.migrations.preview import AffectedObject


def print_for_cluster(kubeconfig: Path | None, address: str, output: str) -> None:
    """Print the affected objects of the cluster that `decube get` uses. Raises `DecubeError`."""
    if kubeconfig is None and address is DEFAULT_ADDRESS:
        kubeconfig = _installed_kubeconfig(Layout())
    cluster = Cluster(kubeconfig=kubeconfig, address=address)
    try:
        affected = cluster.run(_list_affected_objects)
    except NotFound:
        if kubeconfig is not None:
            raise
        affected = _list_affected_roles(cluster.server().client())
    if output == "table":
        _announce(affected, print_line)
    else:
        print_object({"outcome": "planned", "objects": msgspec.to_builtins(affected)}, output)


def announce_for_installation(layout: Layout, announce: Callable[[str], None]) -> object:
    """Announce the affected objects if this machine serves any, and return them for JSON."""
    if (kubeconfig := _installed_kubeconfig(layout)) is None:
        return []
    try:
        affected = Cluster(kubeconfig=kubeconfig).run(_list_affected_objects)
    except DecubeError as error:
        announce(f"warning: cannot list the objects that need a migration: {error.message}")
        return None
    _announce(affected, announce)
    return msgspec.to_builtins(affected)


def _installed_kubeconfig(layout: Layout) -> Path | None:
    """Return the administrator's kubeconfig of an installed server, if this user may read it."""
    kubeconfig = LocalServer(layout.server_data).kubeconfig
    return kubeconfig if os.access(kubeconfig, os.R_OK) else None


async def _list_affected_objects(session: Session) -> list[AffectedObject]:
    from decube.orchestrator.migrations.preview import list_affected_objects

    return await list_affected_objects(session.api, SystemClock().now())


def _list_affected_roles(client: RestClient) -> list[AffectedObject]:
    """Return what a server without the orchestrator will list as problems."""
    from decube.access.authorization import empty_selectors
    from decube.cli.access.policies import list_rbac_objects
    from decube.orchestrator.migrations.preview import AffectedObject

    texts = empty_selectors.COLLECTS_ALL_RULES, empty_selectors.EMPTY_SELECTOR_REMEDY
    return [
        AffectedObject(f"clusterrole/{role['metadata']['name']}", "cluster-roles", *texts)
        for role in list_rbac_objects(client, "clusterroles", "*")
        if empty_selectors.has_empty_selector(role)
    ]


def _announce(affected: list[AffectedObject], announce: Callable[[str], None]) -> None:
    for entry in affected:
        announce(escape_controls(f"{entry.object} {entry.message}"))
        announce(escape_controls(f"    after the upgrade: {entry.remedy or 'nothing to do'}"))
    count = len({entry.object for entry in affected})
    announce(f"objects that this upgrade affects: {count or 'none'}")
