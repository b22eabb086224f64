"""The routes of replicated volumes. They need the permissions of claims, and of moves."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.access.permissions import Permission
from decube.replicas.types import REPLICAS_PATH, CopyList, Failover, PromoteRequest
from decube.serving.rest.cluster_routes import Namespace, NamespaceOrAll, RouteCaller
from decube.serving.rest.permissions import needs
from decube.serving.rest.routing import get, post

if TYPE_CHECKING:
    from decube.replicas.service import ReplicaService

_PATH: Final = REPLICAS_PATH + "{namespace}"
_LIST: Final = needs("list", "persistentvolumeclaims", group="", namespace="path")
_MOVE: Final = needs("create", "backups/move", namespace="path")


class ReplicaRoutes:
    """The handlers of `decube volumes`. They give up their seats, since they wait for agents."""

    def __init__(self, service: ReplicaService) -> None:
        self._service = service

    @get(_PATH, _LIST, seat="until-handler")
    async def list_volume_copies(self, namespace: NamespaceOrAll) -> CopyList:
        """List the copies of replicated volumes with their ages, and the latest failovers."""
        copies = await self._service.list_copies(namespace)
        return CopyList(copies=copies, failovers=await self._service.list_failovers(namespace))

    @post(
        _PATH + "/promote",
        _MOVE,
        errors=(404, 409),
        example={"volume": "data", "is_dry_run": True},
        body_bytes_max=4 << 10,
        seat="until-handler",
    )
    async def promote_volume_copy(
        self, caller: RouteCaller, namespace: Namespace, body: PromoteRequest
    ) -> Failover:
        """Switch a replicated volume to its copy.

        It also needs what the server does for the user: `update persistentvolumeclaims` and
        `delete pods`.
        """
        caller.require(Permission("update", "persistentvolumeclaims", ""), namespace)
        caller.require(Permission("delete", "pods", ""), namespace)
        return await self._service.promote(caller.user.name, namespace, body)
