"""Serves this server's job logs, snapshots and images to the other servers."""

from __future__ import annotations

from functools import lru_cache
from http import HTTPStatus
from typing import TYPE_CHECKING, Final

import msgspec
from cryptography import x509

from decube.apiserver.identity.files import SERVER_NAME
from decube.archives.location.directory import DirectoryLocation
from decube.daemon.peer_files import protocol
from decube.daemon.peer_files.location_check import respond_to_probe
from decube.kit.crypto.certificates import certificate_info, subject_of
from decube.kit.errors import DecubeError, Denied, Invalid, status_codes_for_error
from decube.serving.rest.transport.connection import certificate_of

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable
    from pathlib import Path

    from decube.apiserver.app import KubernetesApi
    from decube.apiserver.identity.ledger import CredentialLedger
    from decube.config.settings import Settings
    from decube.images.server.service import ImageService
    from decube.serving.rest.asgi import Message, Receive, Scope, Send

_BODY_BYTES_MAX: Final = 1 << 20
_DECODER: Final = msgspec.json.Decoder(protocol.FileRequest)


class PeerFileServer:
    """An ASGI application that serves one path to other servers, and passes on all others."""

    def __init__(
        self,
        api: KubernetesApi,
        data_directory: Path,
        settings: Settings,
        images: Callable[[], ImageService],
        ledger: CredentialLedger,
    ) -> None:
        self._ledger = ledger
        self._images = images
        self._settings = settings
        self._api = api
        self._directory = DirectoryLocation(data_directory)

    def __call__(self, scope: Scope, receive: Receive, send: Send) -> Awaitable[None]:
        """Return the coroutine that serves one request."""
        serve = self._serve_peer if scope["path"] == protocol.PATH else self._api
        return serve(scope, receive, send)

    async def _serve_peer(self, scope: Scope, receive: Receive, send: Send) -> None:
        try:
            self._ledger.check_certificate(_require_server(certificate_of(scope)))
            status, body = HTTPStatus.OK.value, await self._execute(await _read_request(receive))
        except DecubeError as error:
            status, body = status_codes_for_error(error).http_status, error.message.encode()
        headers = [(b"content-length", b"%d" % len(body))]
        await send({"type": "http.response.start", "status": status, "headers": headers})
        await send({"type": "http.response.body", "body": body})

    async def _execute(self, request: protocol.FileRequest) -> bytes:  # noqa: PLR0911
        directory, encode = self._directory, msgspec.json.encode
        match request:
            case protocol.Read(key, offset, length):
                return await directory.read(key, offset, length)
            case protocol.Find(key):
                return encode(await directory.find(key))
            case protocol.ListFolders(prefix):
                return encode(await directory.list_folders(prefix))
            case protocol.ListObjects(prefix):
                return encode(await directory.list_objects(prefix))
            case protocol.Delete(keys):
                await directory.delete(keys)
                return b""
            case protocol.CopyImage(record, is_stored):
                await self._images().copies.fetch(record, is_stored=is_stored)
                return b""
            case protocol.ProbeLocations():
                return encode(await respond_to_probe(self._settings, request))


def _require_server(certificate: bytes | None) -> bytes:
    if certificate is None or not _is_server_certificate(certificate):
        raise Denied("only the servers of this cluster may read each other's files")
    return certificate


@lru_cache(maxsize=16)
def _is_server_certificate(der: bytes) -> bool:
    """Return whether a verified certificate is a server's: signers issue only client ones."""
    certificate = x509.load_der_x509_certificate(der)
    has_name = subject_of(certificate).rfc4514_string() == f"CN={SERVER_NAME}"
    return has_name and certificate_info(certificate).allows_server_auth


async def _read_request(receive: Receive) -> protocol.FileRequest:
    body = b""
    message: Message = {"more_body": True}
    while message.get("more_body") and len(body) <= _BODY_BYTES_MAX:
        message = await receive()
        body += message.get("body", b"")
    try:
        request: protocol.FileRequest = _DECODER.decode(body)
    except ValueError as error:
        raise Invalid(f"this is not a request for files: {error}") from error
    return request
