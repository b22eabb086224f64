"""The entry point of the kubelet API. It loads the handler lazily, at the first request."""

from __future__ import annotations

import zlib
from functools import cached_property
from typing import TYPE_CHECKING, Final

from decube.kit.http.negotiation import GZIP_WINDOW_BITS, accepts_gzip

if TYPE_CHECKING:
    from decube.agent.kubelet_api.handler import KubeletApiHandler
    from decube.agent.kubelet_api.sources import KubeletApiDataSources
    from decube.kit.http.server import Request, Response

_COMPRESSED_BYTES_MIN: Final = 16 << 10


class KubeletApi:
    """Serves kubelet API requests that have already been authorized."""

    def __init__(self, sources: KubeletApiDataSources) -> None:
        self._sources = sources

    async def respond(self, request: Request) -> Response:
        """Return the response, compressed if the client accepts that. Raises `DecubeError`."""
        response = await self._handler.handle(request)
        may_compress = accepts_gzip(request.headers.get("accept-encoding", ""))
        if len(response.body) < _COMPRESSED_BYTES_MIN or not may_compress or response.headers:
            return response
        body = zlib.compress(response.body, level=1, wbits=GZIP_WINDOW_BITS)
        return response._replace(body=body, headers=(("Content-Encoding", "gzip"),))

    @cached_property
    def _handler(self) -> KubeletApiHandler:
        from decube.agent.kubelet_api.handler import KubeletApiHandler  # noqa: PLC0415 - see above

        return KubeletApiHandler(self._sources)
