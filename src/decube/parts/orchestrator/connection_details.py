"""The REST route from which commands learn how to reach the Kubernetes API. It has no secrets."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import msgspec
from litestar import get
from litestar.types import ASGIApp, Scope

from decube.client.access import KUBERNETES
from decube.kit.addresses import Address
from decube.kit.errors import Unavailable
from decube.serving.part import Part
from decube.serving.rest.clients import address_of, is_owner
from decube.serving.rest.operations import Operation, json_of
from decube.serving.rest.permissions import PUBLIC_ROUTE
from decube.serving.rest.queries import read_query
from decube.serving.rest.responses import json_response
from decube.serving.rest.routes import Description, RestRoutes, RestStreams

if TYPE_CHECKING:
    from pathlib import Path

    from decube.parts.orchestrator.api_servers import ApiServers

_OK: Final = 200


class ConnectionDetails(msgspec.Struct, frozen=True, kw_only=True):
    """The address of the Kubernetes API, and the certificate of its CA in PEM.

    `kubeconfig` is the file that only the server's owner can read; "" for other machines.
    """

    address: str
    certificate_authority: str
    kubeconfig: str


_DESCRIPTION: Final = Description(
    operations=(
        Operation(
            method="get",
            path=KUBERNETES,
            name="getKubernetes",
            summary="Find the Kubernetes API",
            description="`decube kubeconfig` writes the file for kubectl from this response.",
            answers=json_of(ConnectionDetails),
        ),
    ),
    types=(ConnectionDetails,),
)


class ConnectionDetailsPart(Part):
    """Serves the route."""

    def __init__(self, servers: ApiServers, authority: str, kubeconfig: Path) -> None:
        self._servers = servers
        self._authority = authority
        self._kubeconfig = kubeconfig

    def rest(self, streams: RestStreams) -> RestRoutes:  # noqa: ARG002
        """Return the route."""
        handler = get(KUBERNETES, opt=PUBLIC_ROUTE)(self.get_details)
        return RestRoutes(handlers=[handler], description=_DESCRIPTION)

    async def get_details(self, scope: Scope) -> ASGIApp:
        """Return the details."""
        read_query(scope, ())
        if self._servers.own is None:
            raise Unavailable("the Kubernetes API is still starting")
        client, (server, _) = address_of(scope), scope["server"] or ("", None)
        is_local = is_owner(scope) or client == server or Address(client, 0).is_loopback
        details = ConnectionDetails(
            address=str(Address(*self._servers.own)),
            certificate_authority=self._authority,
            kubeconfig=str(self._kubeconfig) if is_local else "",
        )
        return json_response(_OK, details)
