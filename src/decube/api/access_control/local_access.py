"""The route by which clients on this machine find the owner's token; see `client.local_token`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated

import msgspec

from decube.client.local_token import LOCAL_ACCESS, proof_of
from decube.serving.part import Part
from decube.serving.rest.asgi import Scope
from decube.serving.rest.parameters import Query
from decube.serving.rest.permissions import PUBLIC_ROUTE
from decube.serving.rest.routing import RestRoutes, RestStreams, get
from decube.serving.rest.transport.connection import is_owner

if TYPE_CHECKING:
    from decube.access.guard import Guard
    from decube.model.reserved_keys import OwnerToken


class LocalProof(msgspec.Struct, frozen=True):
    """The path of the owner's token file, and an HMAC that proves the server knows the token."""

    file: str = ""
    proof: str = ""


class LocalAccessPart(Part):
    """The part that lets commands on the server's machine find the owner's token."""

    def __init__(self, guard: Guard, token: OwnerToken) -> None:
        self._guard = guard
        self._token = token

    def rest_routes(self, streams: RestStreams) -> RestRoutes:  # noqa: ARG002
        """Return the route."""
        return RestRoutes(self)

    @get(LOCAL_ACCESS, PUBLIC_ROUTE)
    async def get_local_access(
        self, scope: Scope, nonce: Annotated[str, Query("A random string.")] = ""
    ) -> LocalProof:
        """Find the token of the owner, on the machine of the server.

        Without access control, jobs and guarded routes accept the token in `file`, which only the
        server's owner can read. `proof` is the HMAC-SHA256, with the token as its key, of `nonce`,
        the server's IP address and its port, separated by spaces: compare it before you send the
        token.
        """
        host, port = scope["server"] or ("", None)
        if self._guard.is_on or is_owner(scope) or port is None:
            return LocalProof()
        return LocalProof(str(self._token.file), proof_of(self._token.token, nonce, (host, port)))
