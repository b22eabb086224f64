"""The REST routes of Mube, a legacy node registry, with its status codes and error bodies.

Its agents send no token, so guarded mode admits everybody, for the nodes in Mube's file only.
"""

from __future__ import annotations

from datetime import datetime
from functools import partial
from typing import TYPE_CHECKING, Final, cast

import msgspec

from decube.kube.errors import StatusError, ignore_status
from decube.kube.kinds import LEASES, NODES, ResourceKind
from decube.kube.namespaces import NODE_LEASE_NAMESPACE
from decube.orchestrator.node_registry.nodes import (
    Heartbeat,
    NodeStatusResponse,
    last_heartbeat_timestamp,
    new_tainted_node_from_config,
    node_with_heartbeat_status,
    readiness_from_last_heartbeat,
    to_legacy_node_status_response,
)
from decube.registry.options import WriteOptions
from decube.serving.rest.access import set_object, user_of
from decube.serving.rest.asgi import ASGIApp, Scope
from decube.serving.rest.permissions import PUBLIC_ROUTE, needs
from decube.serving.rest.responses import Response
from decube.serving.rest.routing import get, post

if TYPE_CHECKING:
    from decube.access.users import User
    from decube.kit.clock import Clock
    from decube.kube.api import Node
    from decube.orchestrator.node_registry.configuration import (
        AllowedHeartbeatNode,
        NodeHeartbeatConfig,
    )
    from decube.registry.service import Registry

_OK, _ACCEPTED, _BAD_REQUEST, _FORBIDDEN = 200, 202, 400, 403
_MANAGER: Final = "heartbeat"


class LegacyNodeHeartbeatRoutes:
    """Serves the API of Mube, the node registry that DeCube replaces: health, nodes, heartbeats."""

    def __init__(self, config: NodeHeartbeatConfig, registry: Registry, clock: Clock) -> None:
        self._config = config
        self._registry = registry
        self._clock = clock
        self._started = clock.now()

    @get("/healthz", PUBLIC_ROUTE, documented=False, ignores_query=True)
    async def health(self) -> ASGIApp:
        """Report that the server is up."""
        return _json_response(_OK, {"status": "ok"})

    @get(
        "/api/v1/nodes",
        needs("list", "nodes", group="", is_limited=True),
        documented=False,
        ignores_query=True,
    )
    async def list_nodes(self) -> ASGIApp:
        """Return all registered nodes, sorted by name."""
        nodes = [self._config.nodes[name] for name in sorted(self._config.nodes)]
        items = [
            self._build_legacy_status_response(
                await self._get_object_or_empty(NODES, "", node.name), node
            )
            for node in nodes
        ]
        return _json_response(_OK, {"items": items})

    @post(
        "/api/v1/nodes/heartbeat",
        needs("update", "nodes/status", group="", is_limited=True),
        documented=False,
        ignores_query=True,
    )
    async def heartbeat(self, scope: Scope, body: bytes) -> ASGIApp:
        """Record a node's heartbeat in its Node."""
        try:
            sent = msgspec.json.decode(body, type=Heartbeat)
        except msgspec.DecodeError as error:
            return _json_response(_BAD_REQUEST, {"error": str(error)})
        registered = self._config.nodes.get(sent.name)
        if registered is None:
            message = f'node "{sent.name}" is not registered in apiserver config'
            return _json_response(_FORBIDDEN, {"error": message})
        set_object(scope, sent.name)
        try:
            node = await self._write_heartbeat_to_node_status(user_of(scope), registered, sent)
        except StatusError as error:
            return _json_response(error.code, {"error": error.message})
        return _json_response(_ACCEPTED, self._build_legacy_status_response(node, registered))

    async def _write_heartbeat_to_node_status(
        self, user: User, registered: AllowedHeartbeatNode, sent: Heartbeat
    ) -> Node:
        """Update a Node's status from a heartbeat, as the given user. Raises `StatusError`."""
        if await self._get_object_or_empty(LEASES, NODE_LEASE_NAMESPACE, sent.name):
            # A heartbeat would keep a dead node ready, and replace its address and capacity.
            message = f'node "{sent.name}" has an agent, which reports its status'
            raise StatusError("Conflict", message)
        if not await self._get_object_or_empty(NODES, "", sent.name):
            await self._create_node_if_missing(user, registered)
        change = partial(
            node_with_heartbeat_status, registered=registered, heartbeat=sent, now=self._clock.now()
        )
        options = WriteOptions(user=user, manager=_MANAGER, subresource="status")
        return await self._registry.update(NODES, ("", sent.name), change, options)

    async def _create_node_if_missing(self, user: User, registered: AllowedHeartbeatNode) -> None:
        with ignore_status("AlreadyExists"):
            options = WriteOptions(user=user, manager=_MANAGER)
            await self._registry.create(NODES, new_tainted_node_from_config(registered), options)

    async def _get_object_or_empty[ObjectT](
        self, kind: ResourceKind[ObjectT], namespace: str, name: str
    ) -> ObjectT:
        """Return an object, or an empty one if it does not exist."""
        with ignore_status("NotFound"):
            return await self._registry.get(kind, namespace, name)
        return cast(ObjectT, {})

    def _build_legacy_status_response(
        self, node: Node, registered: AllowedHeartbeatNode
    ) -> NodeStatusResponse:
        timestamp = last_heartbeat_timestamp(node)
        last_heartbeat = datetime.fromisoformat(timestamp) if timestamp else None
        now, timeout_s = self._clock.now(), self._config.timeout_s
        return to_legacy_node_status_response(
            node,
            registered,
            readiness_from_last_heartbeat(last_heartbeat, self._started, now, timeout_s),
        )


def _json_response(status: int, content: object) -> Response:
    return Response(status, msgspec.json.encode(content))
