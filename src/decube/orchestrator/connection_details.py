"""The public REST route from which clients learn the CA, and the addresses of all servers."""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec

from decube.client.routes import KUBERNETES
from decube.kit.errors import Unavailable
from decube.kit.net.addresses import Address
from decube.model.servers import ServerInfo
from decube.serving.part import Part
from decube.serving.rest.asgi import Scope
from decube.serving.rest.permissions import PUBLIC_ROUTE
from decube.serving.rest.routing import RestRoutes, RestStreams, get
from decube.serving.rest.transport.connection import address_of, is_owner

if TYPE_CHECKING:
    from pathlib import Path

    from decube.apiserver.identity.cluster import ClusterIdentity
    from decube.orchestrator.api_servers import PeerApiServerTracker
    from decube.serving.node_info import NodeInfoSource


class ConnectionDetails(msgspec.Struct, frozen=True, kw_only=True):
    """The address of the Kubernetes API, and the certificate of its CA in PEM.

    `kubeconfig` is the file that only the server's owner can read; "" for other machines.
    `signs_rest` says whether that CA has also issued the certificates of the REST APIs. `servers`
    are the running DeCube servers, the local one first. `is_available` is false while this
    server cannot use its store. `virtual_address` is the address of the Kubernetes API that the
    servers share, or "". `trusted_authorities` are all CAs that clients must trust: two while the
    CA is replaced. `replaced_authorities` are the fingerprints of those to trust no longer.
    `rotation_generation` is what executors confirm during a rotation, and otherwise 0.
    """

    address: str
    certificate_authority: str
    kubeconfig: str
    signs_rest: bool
    servers: tuple[ServerInfo, ...]
    is_available: bool
    virtual_address: str = ""
    trusted_authorities: str = ""
    replaced_authorities: tuple[str, ...] = ()
    rotation_generation: int = 0


class ConnectionDetailsPart(Part):
    """The server component that tells clients the address and CA of the Kubernetes API."""

    def __init__(  # noqa: PLR0913 - one argument per detail
        self,
        servers: PeerApiServerTracker,
        identity: ClusterIdentity,
        kubeconfig: Path,
        node: NodeInfoSource,
        *,
        signs_rest: bool,
        virtual_address: str = "",
    ) -> None:
        self._virtual_address = virtual_address
        self._node = node
        self._signs_rest = signs_rest
        self._servers = servers
        self._identity = identity
        self._kubeconfig = kubeconfig

    def rest_routes(self, streams: RestStreams) -> RestRoutes:  # noqa: ARG002
        """Return the REST route that serves the address and CA of the Kubernetes API."""
        return RestRoutes(self)

    @get(KUBERNETES, PUBLIC_ROUTE)
    async def get_kubernetes(self, scope: Scope) -> ConnectionDetails:
        """Find the Kubernetes API.

        `decube kubeconfig` writes the file for kubectl from this response. Executors and
        logged-in commands learn from it which servers they can fail over to.
        """
        if self._servers.own is None:
            raise Unavailable("the Kubernetes API is still starting")
        client, (server, _) = address_of(scope), scope["server"] or ("", None)
        is_local = is_owner(scope) or client == server or Address(client, 0).is_loopback
        virtual, port = self._virtual_address, self._servers.own.port
        rotation = self._identity.rotations.get("ca")
        return ConnectionDetails(
            address=str(Address(*self._servers.own)),
            certificate_authority=self._identity.ca_pem,
            trusted_authorities=self._identity.ca_bundle,
            replaced_authorities=rotation.replaced if rotation else (),
            rotation_generation=rotation.generation
            if rotation and rotation.phase == "trust"
            else 0,
            kubeconfig=str(self._kubeconfig) if is_local else "",
            signs_rest=self._signs_rest,
            servers=self._servers.cached_running_servers(),
            is_available=not self._node.stopped(),
            virtual_address=virtual and str(Address(virtual, port)),
        )
