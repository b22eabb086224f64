"""Serves the cluster's networks and reserved addresses to agents, which ask every few seconds."""

from __future__ import annotations

import zlib
from functools import cached_property
from hashlib import sha256
from typing import TYPE_CHECKING, Annotated, Final

import msgspec

from decube.apiserver.http.responses import Response, json_response
from decube.kit.http.negotiation import GZIP_WINDOW_BITS, accepts_gzip
from decube.kube.networks import NETWORKS_PATH, RESERVED_ADDRESSES_PATH
from decube.model.reserved_addresses import ReservedAddress, ReservedAddressSet
from decube.model.virtual_addresses import VirtualAddressConfig
from decube.serving.rest.cluster_routes import RouteCaller
from decube.serving.rest.openapi.schemas import STRING
from decube.serving.rest.parameters import Query
from decube.serving.rest.permissions import needs, needs_identity
from decube.serving.rest.routing import get

if TYPE_CHECKING:
    from decube.model.cluster_networks import ClusterNetworks
    from decube.registry.reserved_addresses import ReservedAddressLister

_VERSION_LENGTH: Final = 16
_UNCOMPRESSED_BYTES_MAX: Final = 2048
_NOTHING_RESERVED: Final = ReservedAddressSet()


class NetworkRoutes:
    """Tells agents the settings that all nodes share."""

    def __init__(self, networks: ClusterNetworks) -> None:
        self._networks = networks

    @get(
        NETWORKS_PATH,
        needs_identity("any client without a wrong credential", lambda _user, _path: True),
        seat="none",
        response={"application/json": {"type": "object", "additionalProperties": STRING}},
    )
    async def get_networks(self) -> Response:
        """Return the cluster's domain, and the networks of its pods and Services."""
        return json_response(self._networks.to_fields())


class _ReservedAddresses(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """The set. Its entries and machines are absent if the request has the same `version`."""

    version: str
    entries: tuple[ReservedAddress, ...] = ()
    machines: tuple[str, ...] = ()
    virtual_addresses: VirtualAddressConfig | None = None


class ReservedAddressHandler:
    """Serves the set. The virtual addresses in each response save agents a request."""

    def __init__(
        self, lister: ReservedAddressLister | None, virtual_addresses: VirtualAddressConfig | None
    ) -> None:
        self._lister = lister
        self._virtual_addresses = virtual_addresses
        self._bodies: _Bodies | None = None

    @get(
        RESERVED_ADDRESSES_PATH,
        needs("list", "nodes", group="").audited_by_path(),  # It has their addresses.
        seat="none",
        response=_ReservedAddresses,
    )
    async def get_reserved_addresses(
        self,
        caller: RouteCaller,
        version: Annotated[str, Query("That of the previous response.")] = "",
    ) -> Response:
        """Return the addresses and ports that no Service may take."""
        bodies = await self._current_bodies()
        if version == bodies.version:
            return Response(200, bodies.unchanged)
        is_large = len(bodies.complete) >= _UNCOMPRESSED_BYTES_MAX
        if is_large and accepts_gzip(caller.header(b"accept-encoding")):
            return Response(200, bodies.compressed, headers=[(b"content-encoding", b"gzip")])
        return Response(200, bodies.complete)

    async def _current_bodies(self) -> _Bodies:
        reserved = _NOTHING_RESERVED
        if self._lister is not None:
            await self._lister.wait_until_synced()
            reserved = self._lister.current()
        if self._bodies is None or self._bodies.reserved is not reserved:
            self._bodies = _Bodies(reserved, self._virtual_addresses)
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
