"""Serves this server's job logs, snapshots and images to the other servers."""

from __future__ import annotations

from functools import lru_cache
from http import HTTPStatus
from typing import TYPE_CHECKING, Final

import msgspec
from cryptography import x509

from decube.access.users import User
from decube.apiserver.http.request import ApiRequest
from decube.apiserver.identity.files import SERVER_NAME
from decube.archives.location.directory import DirectoryLocation
from decube.kit.crypto.certificates import certificate_info, subject_of
from decube.kit.errors import DecubeError, Denied, Invalid, status_codes_for_error
from decube.peer_files import protocol
from decube.serving.rest.openapi.schemas import BINARY
from decube.serving.rest.permissions import needs_own_credential
from decube.serving.rest.responses import OCTET_STREAM, Response
from decube.serving.rest.routing import post
from decube.serving.rest.transport.connection import admit, certificate_of

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable
    from pathlib import Path

    from decube.apiserver.identity.ledger import CredentialLedger
    from decube.images.server.service import ImageService
    from decube.model.locations import LocationFault
    from decube.serving.rest.asgi import Scope

    TestLocation = Callable[
        [protocol.ProbeLocations | protocol.TryLocation], Awaitable[list[LocationFault]]
    ]

_BODY_BYTES_MAX: Final = 1 << 20
_DECODER: Final = msgspec.json.Decoder(protocol.FileRequest)
_SERVER: Final = User(name=SERVER_NAME, method="certificate")


class PeerFileServer:
    """The handler for other servers. The errors of files are plain text."""

    def __init__(
        self,
        data_directory: Path,
        test_location: TestLocation,
        images: Callable[[], ImageService],
        ledger: CredentialLedger,
    ) -> None:
        self._ledger = ledger
        self._images = images
        self._test_location = test_location
        self._directory = DirectoryLocation(data_directory)

    @post(
        protocol.PATH,
        needs_own_credential("the certificate of a server, on the Kubernetes port"),
        errors=(404,),
        deferred_body=protocol.FileRequest,
        example={"type": "ListFolders", "prefix": "snapshots"},
        response={"application/octet-stream": BINARY},
    )
    async def access_server_files(self, request: ApiRequest) -> Response:
        """Read, list or delete the files of this server, or let it test a location."""
        try:
            self._ledger.check_certificate(_require_server(request.scope))
            request.user = _SERVER
            admit(request.scope, _SERVER)  # Its large reads need the memory budget of users.
            file_request = _decode(await request.read_body(_BODY_BYTES_MAX))
            request.object_name = _subject_of(file_request)
            status, body = HTTPStatus.OK.value, await self._execute(file_request)
        except DecubeError as error:
            request.failure_reason = error.message
            status, body = status_codes_for_error(error).http_status, error.message.encode()
        return Response(status, body, (OCTET_STREAM,))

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
            case protocol.ProbeLocations() | protocol.TryLocation():
                return encode(await self._test_location(request))


def _require_server(scope: Scope) -> bytes:
    """Below `/kubernetes` on the REST port, another CA may have verified the certificate."""
    certificate = None if scope.get("root_path") else certificate_of(scope)
    if certificate is None or not _is_server_certificate(certificate):
        raise Denied("only the servers of this cluster may read each other's files")
    return certificate


@lru_cache(maxsize=16)
def _is_server_certificate(der: bytes) -> bool:
    """Return whether a verified certificate is a server's: signers issue only client ones."""
    certificate = x509.load_der_x509_certificate(der)
    has_name = subject_of(certificate).rfc4514_string() == f"CN={SERVER_NAME}"
    return has_name and certificate_info(certificate).allows_server_auth


def _subject_of(request: protocol.FileRequest) -> str:
    match request:
        case protocol.Read(path) | protocol.Find(path):
            return path
        case protocol.ListFolders(path) | protocol.ListObjects(path):
            return path
        case protocol.Delete(keys):
            return ", ".join(keys)
        case _:
            return type(request).__name__


def _decode(body: bytes) -> protocol.FileRequest:
    try:
        request: protocol.FileRequest = _DECODER.decode(body)
    except ValueError as error:
        raise Invalid(f"this is not a request for files: {error}") from error
    return request
