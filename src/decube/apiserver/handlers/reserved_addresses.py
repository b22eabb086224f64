"""Serves the cluster's reserved addresses to the agents, which ask every few seconds."""

from __future__ import annotations

import zlib
from functools import cached_property
from hashlib import sha256
from typing import TYPE_CHECKING, Final

import msgspec

from decube.apiserver.http.request_info import ResourceRequest
from decube.apiserver.http.responses import Response
from decube.kit.http.negotiation import GZIP_WINDOW_BITS, accepts_gzip
from decube.kube.kinds import NODES
from decube.model.reserved_addresses import ReservedAddressSet

if TYPE_CHECKING:
    from decube.apiserver.auth.access_control import ApiServerAccessControl
    from decube.apiserver.http.request import ApiRequest
    from decube.model.virtual_addresses import VirtualAddressConfig
    from decube.registry.reserved_addresses import ReservedAddressLister

_VERSION_LENGTH: Final = 16
_UNCOMPRESSED_BYTES_MAX: Final = 2048
_NOTHING_RESERVED: Final = ReservedAddressSet()


class ReservedAddressHandler:
    """Responds with the set and its `version`, or only with that if the query has the same."""

    def __init__(
        self, lister: ReservedAddressLister | None, access: ApiServerAccessControl
    ) -> None:
        self.virtual_addresses: VirtualAddressConfig | None = None
        """Part of each response, which saves agents a request. Set it before the first one."""
        self._lister = lister
        self._access = access
        self._bodies: _Bodies | None = None

    async def handle(self, request: ApiRequest) -> Response:
        """Serve a user who may list Nodes, whose addresses it has. Raises `StatusError`."""
        user = await self._access.authenticate_request(request)
        self._access.authorize(user, ResourceRequest(NODES, "list"))
        bodies = await self._current_bodies()
        if request.query.get("version") == bodies.version:
            return Response(200, bodies.unchanged)
        is_large = len(bodies.complete) >= _UNCOMPRESSED_BYTES_MAX
        if is_large and accepts_gzip(request.header(b"accept-encoding")):
            return Response(200, bodies.compressed, headers=[(b"content-encoding", b"gzip")])
        return Response(200, bodies.complete)

    async def _current_bodies(self) -> _Bodies:
        reserved = _NOTHING_RESERVED
        if self._lister is not None:
            await self._lister.wait_until_synced()
            reserved = self._lister.current()
        if self._bodies is None or self._bodies.reserved is not reserved:
            self._bodies = _Bodies(reserved, self.virtual_addresses)
        return self._bodies


class _Bodies:
    """The responses for one set, which are encoded once: after a change, every agent asks."""

    def __init__(self, reserved: ReservedAddressSet, virtual: VirtualAddressConfig | None) -> None:
        self.reserved = reserved
        self.version = sha256(msgspec.json.encode(reserved.fields)).hexdigest()[:_VERSION_LENGTH]
        always: dict[str, object] = {"version": self.version}
        if virtual:
            always["virtualAddresses"] = virtual
        self.unchanged = msgspec.json.encode(always)
        self.complete = msgspec.json.encode(always | msgspec.structs.asdict(reserved.fields))

    @cached_property
    def compressed(self) -> bytes:
        return zlib.compress(self.complete, wbits=GZIP_WINDOW_BITS)
