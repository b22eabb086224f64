"""Mube's routes on the REST port, with its statuses and errors."""

from __future__ import annotations

from datetime import datetime
from functools import partial
from typing import TYPE_CHECKING, Final

import msgspec
from litestar import get, post
from litestar.params import RawBody
from litestar.types import ASGIApp, Scope

from decube.parts.orchestrator.model.errors import StatusError
from decube.parts.orchestrator.model.kinds import LEASES, NODES
from decube.parts.orchestrator.node_registry.nodes import (
    Heartbeat,
    NodeStatus,
    heard_of,
    new_node,
    node_status,
    state_of,
    with_heartbeat,
)
from decube.parts.orchestrator.registry.options import WriteOptions
from decube.parts.orchestrator.registry.storage.node_leases import (
    NODE_LEASE_NAMESPACE as NODE_LEASES,
)
from decube.serving.rest.access import set_object, user_of
from decube.serving.rest.permissions import PUBLIC_ROUTE, needs
from decube.serving.rest.responses import Response

if TYPE_CHECKING:
    from litestar.handlers import HTTPRouteHandler

    from decube.access.users import User
    from decube.kit.clock import Clock
    from decube.parts.orchestrator.model.kinds import ResourceKind
    from decube.parts.orchestrator.model.metadata import Object
    from decube.parts.orchestrator.node_registry.configuration import NodeInventory, RegisteredNode
    from decube.parts.orchestrator.registry.service import Registry

_OK, _ACCEPTED, _BAD_REQUEST, _FORBIDDEN = 200, 202, 400, 403
_MANAGER: Final = "heartbeat"


class RegistryRoutes:
    """Request handlers."""

    def __init__(self, registry: NodeInventory, resources: Registry, clock: Clock) -> None:
        self._registry = registry
        self._resources = resources
        self._clock = clock
        self._started = clock.now()

    def handlers(self) -> list[HTTPRouteHandler]:
        """Return what the application routes to."""
        may_report = needs("update", "nodes/status", group="")
        return [
            get("/healthz", opt=PUBLIC_ROUTE)(self.health),
            get("/api/v1/nodes", opt=needs("list", "nodes", group=""))(self.list_nodes),
            post("/api/v1/nodes/heartbeat", opt=may_report)(self.heartbeat),
        ]

    async def health(self) -> ASGIApp:
        """Say that the server is there."""
        return _json(_OK, {"status": "ok"})

    async def list_nodes(self) -> ASGIApp:
        """Return all registered nodes by name."""
        nodes = [self._registry.nodes[name] for name in sorted(self._registry.nodes)]
        items = [self._shown(await self._read(NODES, "", node.name), node) for node in nodes]
        return _json(_OK, {"items": items})

    async def heartbeat(self, scope: Scope, body: RawBody) -> ASGIApp:
        """Keep that a node is alive."""
        try:
            sent = msgspec.json.decode(body, type=Heartbeat)
        except (msgspec.DecodeError, UnicodeDecodeError) as error:
            return _json(_BAD_REQUEST, {"error": str(error)})
        registered = self._registry.nodes.get(sent.name)
        if registered is None:
            text = f'node "{sent.name}" is not registered in apiserver config'
            return _json(_FORBIDDEN, {"error": text})
        set_object(scope, sent.name)
        try:
            node = await self._write_heartbeat(user_of(scope), registered, sent)
        except StatusError as error:
            return _json(error.code, {"error": error.message})
        return _json(_ACCEPTED, self._shown(node, registered))

    async def _write_heartbeat(
        self, user: User, registered: RegisteredNode, sent: Heartbeat
    ) -> Object:
        """Write the Node through admission, as this user. Raises `StatusError`."""
        if await self._read(LEASES, NODE_LEASES, sent.name):
            # A heartbeat would keep a dead node ready, and replace its address and capacity.
            text = f'node "{sent.name}" has an agent, which reports its status'
            raise StatusError("Conflict", text)
        if not await self._read(NODES, "", sent.name):
            await self._create(user, registered)
        change = partial(
            with_heartbeat, registered=registered, heartbeat=sent, now=self._clock.now()
        )
        options = WriteOptions(user=user, manager=_MANAGER, subresource="status")
        return await self._resources.update(NODES, ("", sent.name), change, options)

    async def _create(self, user: User, registered: RegisteredNode) -> None:
        try:
            options = WriteOptions(user=user, manager=_MANAGER)
            await self._resources.create(NODES, new_node(registered), options)
        except StatusError as error:
            if error.reason != "AlreadyExists":
                raise

    async def _read(self, kind: ResourceKind, namespace: str, name: str) -> Object:
        """Return an object, an empty one if there is none."""
        try:
            return await self._resources.get(kind, namespace, name)
        except StatusError as error:
            if error.reason != "NotFound":
                raise
            return {}

    def _shown(self, node: Object, registered: RegisteredNode) -> NodeStatus:
        text = heard_of(node)
        heard = datetime.fromisoformat(text) if text else None
        now, timeout_s = self._clock.now(), self._registry.timeout_s
        return node_status(node, registered, state_of(heard, self._started, now, timeout_s))


def _json(status: int, content: object) -> Response:
    return Response(status, msgspec.json.encode(content))
