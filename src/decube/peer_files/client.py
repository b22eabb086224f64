"""Reads and deletes the job logs and snapshots of the other servers."""

from __future__ import annotations

from http import HTTPStatus
from typing import TYPE_CHECKING, Final

import msgspec
import structlog

from decube.archives.location.probe import PROBE_S_MAX
from decube.archives.location.protocol import PEER_UNREACHABLE, StoredObject
from decube.client.destination import Destination
from decube.client.http_client import HttpClient, Request
from decube.kit.clock import SystemClock
from decube.kit.crypto.pem import load_pem_pair
from decube.kit.crypto.trust import client_context
from decube.kit.errors import NotFound, Unavailable
from decube.kit.net.addresses import parse_address
from decube.model.locations import LocationFault
from decube.peer_files import protocol

if TYPE_CHECKING:
    import ssl
    from collections.abc import Sequence

    from decube.images.types import ImageRecord
    from decube.model.servers import ServerInfo
    from decube.orchestrator.api_servers import PeerApiServerTracker
    from decube.serving.certificate import LoadedCertificate, ServerCertificate

_TIMEOUT_S: Final = 3.0
_BYTES_PER_S_MIN: Final = 256 << 10
_RETRY_AFTER_S: Final = 5.0
"""A server that hangs delays one request in this time, not each."""
_CLOCK: Final = SystemClock()
_log = structlog.get_logger("decube.daemon")


class PeerFileClients:
    """Keeps a client for each of the other living servers."""

    def __init__(self, servers: PeerApiServerTracker, certificate: ServerCertificate) -> None:
        self._servers = servers
        self._certificate = certificate
        self._material: LoadedCertificate | None = None
        self._clients: dict[ServerInfo, PeerFileClient] = {}

    def current(self) -> Sequence[PeerFileClient]:
        """Return the clients, with the current certificate of this server."""
        peers, material = self._servers.cached_running_servers()[1:], self._certificate.material
        for server in list(self._clients):
            if server not in peers or material is not self._material:
                self._clients.pop(server).close()
        self._material = material
        for server in peers:
            if server not in self._clients:
                self._clients[server] = PeerFileClient(server, _client_context(material))
        return tuple(self._clients.values())

    def close(self) -> None:
        """Close the idle connections."""
        for client in self._clients.values():
            client.close()


def _client_context(material: LoadedCertificate) -> ssl.SSLContext:
    context = client_context((material.ca_pem or b"").decode())
    load_pem_pair(context, material.certificate_pem, material.private_key_pem)
    return context


class PeerFileClient:
    """The `PeerDirectory` of one server. Its methods raise `NotFound` and `Unavailable`."""

    def __init__(self, server: ServerInfo, context: ssl.SSLContext) -> None:
        self.name = server.name
        address = parse_address(server.kubernetes_address)
        destination = Destination(str(address), address.host, address.port, "", context, None)
        self._http = HttpClient(destination)
        self._retry_at_s = 0.0

    @property
    def is_reachable(self) -> bool:
        """False for a few seconds after a request has failed."""
        return _CLOCK.monotonic_s() >= self._retry_at_s

    async def read(self, key: str, offset: int, length: int) -> bytes:
        """Read a part of a file."""
        content = b""
        while len(content) < length:
            requested_bytes = min(length - len(content), protocol.READ_BYTES_MAX)
            request = protocol.Read(key, offset + len(content), requested_bytes)
            part = await self._send(request, _TIMEOUT_S + requested_bytes / _BYTES_PER_S_MIN)
            content += part
            if len(part) < requested_bytes:
                break
        return content

    async def find(self, key: str) -> StoredObject:
        """Return the size and time of a file."""
        return msgspec.json.decode(await self._send(protocol.Find(key)), type=StoredObject)

    async def list_folders(self, prefix: str) -> Sequence[str]:
        """Return the names of the folders in a folder."""
        return msgspec.json.decode(await self._send(protocol.ListFolders(prefix)), type=list[str])

    async def list_objects(self, prefix: str) -> Sequence[StoredObject]:
        """List all files below a folder."""
        response = await self._send(protocol.ListObjects(prefix))
        return msgspec.json.decode(response, type=list[StoredObject])

    async def delete(self, keys: Sequence[str]) -> None:
        """Delete files."""
        for start in range(0, len(keys), protocol.KEYS_MAX):
            await self._send(protocol.Delete(tuple(keys[start : start + protocol.KEYS_MAX])))

    async def probe_locations(self, request: protocol.ProbeLocations) -> list[LocationFault]:
        """Let the server test the shared locations."""
        response = await self._send(request, _TIMEOUT_S + 2 * PROBE_S_MAX)
        return msgspec.json.decode(response, type=list[LocationFault])

    async def try_location(
        self, request: protocol.TryLocation, timeout_s: float
    ) -> list[LocationFault]:
        """Let the server take its step in the trial of a location."""
        return msgspec.json.decode(await self._send(request, timeout_s), type=list[LocationFault])

    async def copy_image(self, record: ImageRecord, *, is_stored: bool) -> None:
        """Let the server fetch an image from the others."""
        timeout_s = 10 * _TIMEOUT_S + sum(record.blobs.values()) / _BYTES_PER_S_MIN
        try:
            await self._send(protocol.CopyImage(record, is_stored), timeout_s)
        except Unavailable as error:
            raise Unavailable(f"server {self.name}: {error.details['cause']}") from error

    def close(self) -> None:
        """Close the idle connections."""
        self._http.close()

    async def _send(self, request: protocol.FileRequest, timeout_s: float = _TIMEOUT_S) -> bytes:
        if not self.is_reachable:
            raise self._unavailable_error("it does not respond")
        message = Request("POST", protocol.PATH, msgspec.json.encode(request))
        try:
            response = await self._http.send(message, token="", timeout_s=timeout_s)
        except Unavailable as error:
            self._retry_at_s = _CLOCK.monotonic_s() + _RETRY_AFTER_S
            _log.warning("cannot read the files of a server", server=self.name, error=error.message)
            raise self._unavailable_error(error.message) from error
        if response.status == HTTPStatus.OK:
            return response.body
        reason = response.body.decode(errors="replace")
        if response.status == HTTPStatus.NOT_FOUND:
            raise NotFound(reason)
        _log.warning("cannot read the files of a server", server=self.name, error=reason)
        raise self._unavailable_error(reason)

    def _unavailable_error(self, reason: str) -> Unavailable:
        return Unavailable(
            f"cannot read the logs and snapshots on server {self.name}: {reason}",
            reason=PEER_UNREACHABLE,
            cause=reason,
            hint="try again; with a bucket or a shared directory in snapshot.location and "
            "jobs.log_location, they do not depend on one server",
        )
