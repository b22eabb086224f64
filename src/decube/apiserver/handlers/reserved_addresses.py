"""Serves the cluster's reserved addresses to the agents, which ask every few seconds."""

from __future__ import annotations

import zlib
from functools import lru_cache
from hashlib import sha256
from typing import TYPE_CHECKING, Final

import msgspec

from decube.apiserver.http.request_info import ResourceRequest
from decube.apiserver.http.responses import Response, json_response
from decube.kit.http.negotiation import GZIP_WINDOW_BITS, accepts_gzip
from decube.kube.kinds import NODES
from decube.model.reserved_addresses import ReservedAddressSet

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.apiserver.auth.access_control import ApiServerAccessControl
    from decube.apiserver.http.request import ApiRequest
    from decube.model.virtual_addresses import VirtualAddressConfig
    from decube.registry.reserved_addresses import ReservedAddressLister

_VERSION_LENGTH: Final = 16
_UNCOMPRESSED_BYTES_MAX: Final = 2048


class ReservedAddressHandler:
    """Responds with the set and its `version`, or only with that if the query has the same."""

    def __init__(
        self, lister: ReservedAddressLister | None, access: ApiServerAccessControl
    ) -> None:
        self.virtual_addresses: VirtualAddressConfig | None = None
        """Part of each response, so that agents need no further request to learn of them."""
        self._lister = lister
        self._access = access
        self._reserved = ReservedAddressSet()
        self._version = "empty"
        self._encoded_fields = _split_fields(msgspec.json.encode(self._reserved.fields))
        """After a change, every agent fetches them."""

    async def handle(self, request: ApiRequest) -> Response:
        """Serve a user who may list Nodes, whose addresses it has. Raises `StatusError`."""
        user = await self._access.authenticate_request(request)
        self._access.authorize(user, ResourceRequest(NODES, "list"))
        if self._lister is not None:
            await self._lister.wait_until_synced()
            if (reserved := self._lister.current()) is not self._reserved:
                self._reserved, encoded = reserved, msgspec.json.encode(reserved.fields)
                self._version = sha256(encoded).hexdigest()[:_VERSION_LENGTH]
                self._encoded_fields = _split_fields(encoded)
        if request.query.get("version") == self._version:
            return json_response(self._body_with({}))
        content = msgspec.json.encode(self._body_with(self._encoded_fields))
        if len(content) < _UNCOMPRESSED_BYTES_MAX or not accepts_gzip(
            request.header(b"accept-encoding")
        ):
            return Response(200, content)
        return Response(200, _compress(content), headers=[(b"content-encoding", b"gzip")])

    def _body_with(self, fields: Mapping[str, object]) -> dict[str, object]:
        body = {"version": self._version, **fields}
        if self.virtual_addresses:
            body["virtualAddresses"] = msgspec.to_builtins(self.virtual_addresses)
        return body


@lru_cache(1)
def _compress(content: bytes) -> bytes:
    return zlib.compress(content, wbits=GZIP_WINDOW_BITS)


def _split_fields(encoded: bytes) -> dict[str, msgspec.Raw]:
    return msgspec.json.decode(encoded, type=dict[str, msgspec.Raw])
