"""Serves the cluster's reserved addresses to the agents, which ask every few seconds."""

from __future__ import annotations

from hashlib import sha256
from typing import TYPE_CHECKING, Final

import msgspec

from decube.apiserver.http.request_info import ResourceRequest
from decube.apiserver.http.responses import Response, json_response
from decube.kube.kinds import NODES
from decube.model.reserved_addresses import ReservedAddressSet

if TYPE_CHECKING:
    from decube.apiserver.auth.access_control import ApiServerAccessControl
    from decube.apiserver.http.request import ApiRequest
    from decube.model.virtual_addresses import VirtualAddressConfig
    from decube.registry.reserved_addresses import ReservedAddressLister

_VERSION_LENGTH: Final = 16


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
        is_known = request.query.get("version") == self._version
        fields: dict[str, object] = {} if is_known else {**self._encoded_fields}
        if self.virtual_addresses:
            fields["virtualAddresses"] = msgspec.to_builtins(self.virtual_addresses)
        return json_response({"version": self._version, **fields})


def _split_fields(encoded: bytes) -> dict[str, msgspec.Raw]:
    return msgspec.json.decode(encoded, type=dict[str, msgspec.Raw])
