"""The route by which clients on this machine find the owner's token; see `client.local_token`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import msgspec
from litestar import get
from litestar.types import ASGIApp, Scope

from decube.client.local_token import LOCAL_ACCESS, proof_of
from decube.serving.part import Part
from decube.serving.rest.clients import is_owner
from decube.serving.rest.operations import Operation, json_of
from decube.serving.rest.permissions import PUBLIC_ROUTE
from decube.serving.rest.queries import read_query
from decube.serving.rest.responses import json_response
from decube.serving.rest.routes import Description, RestRoutes, RestStreams

if TYPE_CHECKING:
    from decube.access.guard import Guard
    from decube.access.guarded_mode import OwnerToken

_OK: Final = 200


class LocalProof(msgspec.Struct, frozen=True):
    """The file with the token of this server, and the proof to know it; "" if it needs none."""

    file: str = ""
    proof: str = ""


_DESCRIPTION: Final = Description(
    operations=(
        Operation(
            method="get",
            path=LOCAL_ACCESS,
            name="getLocalAccess",
            summary="Find the token of the owner, on the machine of the server",
            description=(
                "Without access control, jobs and guarded routes accept the token in `file`, which "
                "only the server's owner can read. `proof` is the HMAC-SHA256, with the token as "
                "its key, of `nonce`, the server's IP address and its port, separated by spaces: "
                "compare it before you send the token."
            ),
            parameters=("nonce",),
            answers=json_of(LocalProof),
        ),
    ),
    parameters={
        "nonce": {
            "name": "nonce",
            "in": "query",
            "description": "A random text.",
            "schema": {"type": "string"},
        }
    },
    types=(LocalProof,),
)


class LocalAccessPart(Part):
    """Helps the commands of the server's owner."""

    def __init__(self, guard: Guard, token: OwnerToken) -> None:
        self._guard = guard
        self._token = token

    def rest(self, streams: RestStreams) -> RestRoutes:  # noqa: ARG002
        """Return the route."""
        handler = get(LOCAL_ACCESS, opt=PUBLIC_ROUTE)(self.prove)
        return RestRoutes(handlers=[handler], description=_DESCRIPTION)

    async def prove(self, scope: Scope) -> ASGIApp:
        """Name the file, and prove to know its contents."""
        nonce = read_query(scope, ("nonce",)).get("nonce", "")
        host, port = scope["server"] or ("", None)
        if self._guard.is_on or is_owner(scope) or port is None:
            return json_response(_OK, LocalProof())
        proof = proof_of(self._token.text, nonce, (host, port))
        return json_response(_OK, LocalProof(str(self._token.file), proof))
