"""Reads what the guards of databases need, before a deployment or a rollback."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.applications.databases.guards import require_machines, require_usable_data
from decube.applications.names import RESOURCES
from decube.kube.databases.replicated import is_replicated_database
from decube.kube.kinds import NODES

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.applications.needs import CachedObjects
    from decube.applications.objects import Application
    from decube.client.kubernetes.resource import Object


async def require_working_databases(
    application: Application, objects: Sequence[Object], listers: CachedObjects
) -> None:
    """Raise `Conflict` or `Invalid` if a database would lack its data, or could not start."""
    claims, _ = await application.api.list(
        RESOURCES["PersistentVolumeClaim"], {}, application.namespace
    )
    require_usable_data(objects, await application.read(["Deployment"]), claims)
    if any(map(is_replicated_database, objects)):
        require_machines(objects, claims, await listers.list_objects(NODES))
