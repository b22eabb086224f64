"""The routes of drains. They need the permissions that `kubectl drain` needs, and no others."""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated, Final

from decube.access.permissions import Permission
from decube.drains.types import DRAINS_PATH, Drain, DrainPreview, DrainRequest
from decube.kit.errors import Denied
from decube.kube.errors import StatusError
from decube.kube.node_users import node_name_of_user
from decube.operations.types import OPERATION_ID
from decube.serving.rest.cluster_routes import RouteCaller
from decube.serving.rest.parameters import Path, Query
from decube.serving.rest.permissions import needs
from decube.serving.rest.responses import Empty
from decube.serving.rest.routing import get, post

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.access.users import User
    from decube.drains.service import DrainService

_NODE_PATH: Final = DRAINS_PATH + "/{node}"
_DRAIN_PATH: Final = _NODE_PATH + "/{id}"
_EXAMPLE: Final = {"rules": {"ignore_daemonsets": True}}
_BODY_BYTES_MAX: Final = 128 << 10

_Node = Annotated[str, Path(pattern="[-.a-z0-9]{1,253}", example="worker-1")]
_DrainId = Annotated[str, Path(name="id", pattern=OPERATION_ID, example="20270108-030000-5f0c1d")]
_Wait = Annotated[bool, Query("Give an unfinished drain a moment to change.")]


def _is_that_node(user: User, path: Mapping[str, str]) -> bool:
    return node_name_of_user(user) == path["node"]


_CORDON: Final = needs("patch", "nodes", group="", name="node")
_SEE_PODS: Final = needs("list", "pods", group="").unless("that node", _is_that_node)
_EVICT: Final = Permission("create", "pods/eviction", "")


class DrainRoutes:
    """The handlers for the command, the web page and the updaters of machines.

    They give up their seats, since they wait for the leader or for requests of their own.
    """

    def __init__(self, service: DrainService) -> None:
        self._service = service

    @post(
        _NODE_PATH + "/preview",
        _SEE_PODS,
        errors=(404, 409),
        example=_EXAMPLE,
        body_bytes_max=_BODY_BYTES_MAX,
        seat="until-handler",
    )
    async def preview_drain(
        self, caller: RouteCaller, node: _Node, body: DrainRequest
    ) -> DrainPreview:
        """Return what a drain would do with each pod of a node, and change nothing."""
        return await self._preview(caller, node, body)

    @post(
        _NODE_PATH,
        _CORDON,
        status=201,
        errors=(404, 409),
        example=_EXAMPLE,
        body_bytes_max=_BODY_BYTES_MAX,
        seat="until-handler",
    )
    async def start_drain(self, caller: RouteCaller, node: _Node, body: DrainRequest) -> Drain:
        """Let the leader cordon a node and evict its pods, with the permissions of the caller."""
        preview = await self._preview(caller, node, body)
        for pod in preview.pods:
            if pod.action == "evict":
                caller.require(_EVICT, pod.namespace, pod.name)
        return await self._service.start(caller.user, node, body, preview)

    @get(_DRAIN_PATH, _SEE_PODS, errors=(404,), seat="until-handler")
    async def get_drain(self, node: _Node, drain_id: _DrainId, *, wait: _Wait = False) -> Drain:
        """Return a drain with the state of each pod."""
        return await self._service.get(node, drain_id, waits=wait)

    @post(_DRAIN_PATH + "/cancel", _CORDON, errors=(404, 409))
    async def cancel_drain(self, caller: RouteCaller, node: _Node, drain_id: _DrainId) -> Empty:
        """End a drain. The node stays cordoned."""
        await self._service.cancel(caller.user, node, drain_id)
        return Empty()

    async def _preview(self, caller: RouteCaller, node: str, body: DrainRequest) -> DrainPreview:
        try:
            return await self._service.preview(caller.user, node, body)
        except Denied as error:  # The preview sends its requests as the caller.
            raise StatusError("Forbidden", error.message) from error
