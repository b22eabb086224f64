"""The streams that agents open, since servers never connect to them. Shutdown ends them."""

from __future__ import annotations

from functools import cached_property, partial
from typing import TYPE_CHECKING, Annotated, Final

from decube.apiserver.auth.agents import AGENT_OF_NODE, NodeName
from decube.apiserver.http.request import ApiRequest
from decube.apiserver.http.responses import ChunkedResponse, HijackedResponse
from decube.kube.watch_stream.messages import StreamRequest
from decube.serving.rest.cluster_routes import RouteCaller
from decube.serving.rest.parameters import Path
from decube.serving.rest.routing import get, post

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.apiserver.policy_addresses.publisher import NetworkPolicyPeerIpPublisher
    from decube.apiserver.streaming.agent_connections import AgentConnectionBroker
    from decube.apiserver.watch_stream.handler import WatchStreamHandler

_PATH: Final = "/decube/v1/agents/{node}"
_JSON_LINES: Final = {"application/json": {"description": "One object in each line, without end."}}


class AgentRoutes:
    """The handlers for the agents of nodes."""

    def __init__(
        self,
        links: AgentConnectionBroker,
        addresses: NetworkPolicyPeerIpPublisher,
        new_watch_streams: Callable[[], WatchStreamHandler],
    ) -> None:
        self._links = links
        self._addresses = addresses
        self._new_watch_streams = new_watch_streams

    @cached_property
    def _watch_streams(self) -> WatchStreamHandler:
        return self._new_watch_streams()

    @post(
        _PATH + "/watches",
        AGENT_OF_NODE,
        seat="none",
        deferred_body=StreamRequest,
        example={"watches": []},
        response=_JSON_LINES,
    )
    async def open_watch_stream(
        self, caller: RouteCaller, request: ApiRequest, node: NodeName
    ) -> ChunkedResponse:
        """Stream the events of all watches of an agent.

        Each watch needs the permission that it needs as a request of its own.
        """
        return await self._watch_streams.handle(caller, node, request)

    @get(_PATH + "/tasks", AGENT_OF_NODE, seat="none", response=_JSON_LINES)
    async def stream_agent_tasks(self, node: NodeName) -> ChunkedResponse:
        """Stream the requests to connect back, as for `exec` or logs."""
        return ChunkedResponse(self._links.stream_dial_back_requests(node), is_endless=True)

    @post(_PATH + "/links/{link}", AGENT_OF_NODE, seat="none", status=101, response={})
    async def open_agent_link(
        self,
        node: NodeName,  # noqa: ARG002 - only the permission uses it
        link: Annotated[str, Path("The id of the task.", example="0123456789abcdef")],
    ) -> HijackedResponse:
        """Open the connection for one task."""
        return HijackedResponse(partial(self._links.accept_dial_back_connection, link))

    @get(_PATH + "/policy-addresses", AGENT_OF_NODE, seat="none", response=_JSON_LINES)
    async def stream_policy_addresses(self, node: NodeName) -> ChunkedResponse:
        """Stream the pod IPs that the NetworkPolicies of a node's pods select."""
        return ChunkedResponse(self._addresses.stream_peer_ip_updates(node), is_endless=True)
