"""The entry of the kubelet API, which costs an agent nothing until its first request."""

from __future__ import annotations

import zlib
from functools import cached_property
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.kit.http.server import Request

if TYPE_CHECKING:
    from decube.kit.http.server import Response
    from decube.parts.orchestrator.agent.kubelet_api.handler import KubeletApiHandler
    from decube.parts.orchestrator.agent.options import AgentOptions
    from decube.parts.orchestrator.agent.pods.context import PodWorkerDependencies
    from decube.parts.orchestrator.agent.pods.manager import PodManager
    from decube.parts.orchestrator.agent.streams.connection import (
        ApiServerStreamConnection,
        PodStreamRequest,
    )

_COMPRESSED_BYTES_MIN: Final = 16 << 10
_GZIP_WINDOW_BITS: Final = 31


class NodeSources(NamedTuple):
    """The components of an agent that the kubelet API reports on."""

    node: PodWorkerDependencies
    pods: PodManager
    options: AgentOptions


class KubeletApi:
    """Responds to requests that are authorized already."""

    def __init__(self, sources: NodeSources) -> None:
        self._sources = sources

    async def respond(self, request: Request) -> Response:
        """Return the response, compressed if the client accepts that. Raises `DecubeError`."""
        response = await self._handler.handle(request)
        accepts_gzip = "gzip" in request.headers.get("accept-encoding", "")
        if len(response.body) < _COMPRESSED_BYTES_MIN or not accepts_gzip or response.headers:
            return response
        body = zlib.compress(response.body, level=1, wbits=_GZIP_WINDOW_BITS)
        return response._replace(body=body, headers=(("Content-Encoding", "gzip"),))

    async def serve_proxied_request(
        self, proxied: PodStreamRequest, connection: ApiServerStreamConnection
    ) -> None:
        """Serve `nodes/proxy`, which the API server has authorized. Raises `DecubeError`."""
        headers = {name: ", ".join(values) for name, values in proxied.headers.items()}
        target = f"{proxied.path}?{proxied.query}"
        response = await self.respond(Request.parse(proxied.method, target, headers))
        length = ("Content-Length", str(len(response.body)))
        await connection.send_response_headers(
            response.status, [("Content-Type", response.media_type), length, *response.headers]
        )
        await connection.send_response_bytes(response.body)

    @cached_property
    def _handler(self) -> KubeletApiHandler:
        from decube.parts.orchestrator.agent.kubelet_api.handler import (  # noqa: PLC0415 - see above
            KubeletApiHandler,
        )

        return KubeletApiHandler(self._sources)
