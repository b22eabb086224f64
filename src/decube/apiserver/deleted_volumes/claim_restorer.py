"""Recreates a deleted claim with its files, or not at all.

The claim names its former volume, which never binds again by itself: it is released, or deleted.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, cast

from decube.kube.deleted_volumes.types import UndeleteRequest
from decube.kube.errors import StatusError
from decube.kube.kinds import PERSISTENT_VOLUMES
from decube.kube.metadata import is_terminating, name_of

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from decube.apiserver.deleted_volumes.handler import DeletedVolumeHandler
    from decube.kube.api import PersistentVolumeClaim
    from decube.kube.metadata import Object
    from decube.registry.cache.listers import ObjectLister
    from decube.serving.rest.cluster_routes import RouteCaller


class ClaimRestorer:
    """Creates a claim from its history, and undeletes its volume."""

    def __init__(self, listers: ObjectLister, volumes: DeletedVolumeHandler) -> None:
        self._listers, self._volumes = listers, volumes

    async def restore(
        self,
        claim: Object,
        *,
        caller: RouteCaller,
        namespace: str,
        create: Callable[[Object], Awaitable[Object]],
        is_dry_run: bool,
    ) -> Object:
        """Return the created claim. Raises `StatusError`, also if its files are gone."""
        volume = cast("PersistentVolumeClaim", claim)["spec"].get("volumeName")
        if not volume or await self._is_available(volume):
            return await create(claim)

        async def undelete(*, dry_run: bool) -> None:
            request = UndeleteRequest(claim=name_of(claim), namespace=namespace, dry_run=dry_run)
            await self._volumes.undelete_volume(caller, namespace, volume, request)

        try:
            await undelete(dry_run=True)
        except StatusError as error:
            if error.reason != "NotFound":
                raise
            message = (
                f"the claim {name_of(claim)} would not get its files back, and stay Pending: "
                f"{error.message}. `decube backups restore` restores it from a backup"
            )
            raise StatusError("Conflict", message) from error
        created = await create(claim)
        if not is_dry_run:
            await undelete(dry_run=False)
        return created

    async def _is_available(self, name: str) -> bool:
        """Return whether a volume exists, and has no earlier claim."""
        volume = await self._listers.get_from_store(PERSISTENT_VOLUMES, "", name)
        if volume is None or is_terminating(volume):
            return False
        return not volume["spec"].get("claimRef", {}).get("uid")
