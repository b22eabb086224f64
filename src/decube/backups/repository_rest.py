"""Serves restic's REST protocol below `/decube/v1/backup-repository/`.

The password of a request is the token of a session, which selects the repository and what may be
done with it. Nodes thus need no credentials of the location, and restic never contacts it.
"""

from __future__ import annotations

import base64
import re
from contextlib import aclosing, suppress
from functools import partial
from http import HTTPStatus
from typing import TYPE_CHECKING, Annotated, Any, Final

import msgspec

from decube.access.users import User
from decube.backups.server.repository import FILE_NAME
from decube.backups.types import REPOSITORY_PATH
from decube.kit.errors import DecubeError, status_codes_for_error
from decube.kube.errors import StatusError, bad_request
from decube.serving.open_streams import Permit
from decube.serving.rest.asgi import ASGIApp, Receive, Scope, Send
from decube.serving.rest.cluster_routes import RouteCaller
from decube.serving.rest.openapi.schemas import BINARY
from decube.serving.rest.parameters import Path
from decube.serving.rest.permissions import needs_own_credential
from decube.serving.rest.responses import OCTET_STREAM, Response
from decube.serving.rest.routing import delete, get, head, post
from decube.serving.rest.transport.connection import abort_connection, is_disconnected, stream_body

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable, Mapping

    from decube.backups.server.sessions import Session

_CONFIG_PATH: Final = REPOSITORY_PATH + "config"
_FILE_PATH: Final = REPOSITORY_PATH + "{kind}/{name}"
_SESSION: Final = needs_own_credential("the token of a running backup or restore, as the password")
_DOWNLOAD: Final[Mapping[str, Any]] = {
    "response": {"application/octet-stream": BINARY},
    "other_statuses": (206,),
    "errors": (404,),
}
_RANGE: Final = re.compile(r"bytes=([0-9]{1,15})-([0-9]{1,15})?")
_LISTING: Final = "application/vnd.x.restic.rest.v2"
_FILE_BYTES_MAX: Final = 1 << 30
_PIECE_BYTES: Final = 1 << 20
"""The location writes each piece in a thread."""
_SLICE_BYTES: Final = 256 << 10
_USER: Final = User(name="system:backups", method="internal")

_Kind = Annotated[str, Path(pattern="data|index|keys|locks|snapshots", example="data")]
_Name = Annotated[str, Path(pattern=FILE_NAME, example="0" * 64)]


class _ListedFile(msgspec.Struct, frozen=True):
    name: str
    size: int


class RepositoryRoutes:
    """The handlers for restic. The errors of the location have no body, as restic expects."""

    def __init__(self, find_session: Callable[[str], Session | None]) -> None:
        self._find_session = find_session

    @get(_CONFIG_PATH, _SESSION, **_DOWNLOAD)
    @head(_CONFIG_PATH, _SESSION, operation_id="findRepositoryConfig", **_DOWNLOAD)
    async def get_repository_config(self, caller: RouteCaller) -> ASGIApp:
        """Return restic's file `config`."""
        return await self._serve(caller, partial(_download, kind="config", name=""))

    @get(
        REPOSITORY_PATH + "{kind}/",
        _SESSION,
        response={_LISTING: {"type": "array", "items": _ListedFile}},
    )
    async def list_repository_files(self, caller: RouteCaller, kind: _Kind) -> ASGIApp:
        """List restic's files of one kind."""
        return await self._serve(caller, partial(_list, kind=kind))

    @get(_FILE_PATH, _SESSION, **_DOWNLOAD)
    @head(_FILE_PATH, _SESSION, operation_id="findRepositoryFile", **_DOWNLOAD)
    async def get_repository_file(self, caller: RouteCaller, kind: _Kind, name: _Name) -> ASGIApp:
        """Return one of restic's files, or its `Range`."""
        return await self._serve(caller, partial(_download, kind=kind, name=name))

    @post(_FILE_PATH, _SESSION, binary_body=True, response={})
    async def create_repository_file(
        self, scope: Scope, caller: RouteCaller, kind: _Kind, name: _Name
    ) -> ASGIApp:
        """Store one of restic's files."""
        return await self._serve(caller, partial(_upload, scope=scope, kind=kind, name=name))

    @delete(_FILE_PATH, _SESSION, response={})
    async def delete_repository_file(
        self, caller: RouteCaller, kind: _Kind, name: _Name
    ) -> ASGIApp:
        """Delete one of restic's files, if the session may."""
        return await self._serve(caller, partial(_delete, kind=kind, name=name))

    async def _serve(
        self, caller: RouteCaller, respond: Callable[[Session, RouteCaller], Awaitable[ASGIApp]]
    ) -> ASGIApp:
        session = self._find_session(_password_of(caller))
        if session is None:
            raise StatusError("Unauthorized", "no backup or restore has this token")
        caller.set_user(_USER, Permit(session, session.require_open))
        session.was_reached = True
        try:
            return await respond(session, caller)
        except DecubeError as error:
            session.note_failure(error)
            return Response(status_codes_for_error(error).http_status, b"")


def _password_of(caller: RouteCaller) -> str:
    with suppress(ValueError):
        encoded = caller.header(b"authorization").removeprefix("Basic ")
        return base64.b64decode(encoded).decode().partition(":")[2]
    return ""


async def _list(session: Session, _: RouteCaller, kind: str) -> Response:
    with session.waiting_for_location():
        sizes = await session.repository.list(kind)
    body = msgspec.json.encode([_ListedFile(name, size) for name, size in sizes.items()])
    return Response(HTTPStatus.OK.value, body, ((b"content-type", _LISTING.encode()),))


async def _delete(session: Session, _: RouteCaller, kind: str, name: str) -> Response:
    await session.delete(kind, name)
    return Response(HTTPStatus.OK.value, b"")


async def _upload(
    session: Session, caller: RouteCaller, scope: Scope, kind: str, name: str
) -> Response:
    length = caller.header(b"content-length")
    if not (length.isascii() and length.isdecimal()) or int(length) > _FILE_BYTES_MAX:
        raise bad_request(f"a file needs a Content-Length of at most {_FILE_BYTES_MAX}")
    stream_body(scope)
    try:
        await session.write(kind, name, _pieces(caller), int(length))
    except StatusError:
        session.note_broken_transfer(name)
        raise
    return Response(HTTPStatus.OK.value, b"")


async def _pieces(caller: RouteCaller) -> AsyncIterator[bytes]:
    """Yield the body. It raises if that is cut off, so the location keeps nothing of it."""
    chunks: list[bytes] = []
    size = 0
    async for chunk in caller.body_chunks():
        chunks.append(chunk)
        size += len(chunk)
        if size >= _PIECE_BYTES:
            yield b"".join(chunks)
            chunks, size = [], 0
    if chunks:
        yield b"".join(chunks)


async def _download(session: Session, caller: RouteCaller, kind: str, name: str) -> ASGIApp:
    key = session.repository.key(kind, name)
    with session.waiting_for_location():
        size = (await session.repository.files.find(key)).size_bytes
    start, end, status = 0, size, HTTPStatus.OK
    if part := _RANGE.fullmatch(caller.header(b"range")):
        start, end = int(part[1]), min(int(part[2] or size) + 1, size)
        status = HTTPStatus.PARTIAL_CONTENT
        if start >= end:
            start, end, status = 0, 0, HTTPStatus.REQUESTED_RANGE_NOT_SATISFIABLE

    async def run(scope: Scope, _: Receive, send: Send) -> None:
        headers = [OCTET_STREAM, (b"content-length", b"%d" % (end - start))]
        await send({"type": "http.response.start", "status": status.value, "headers": headers})
        length = 0 if scope["method"] == "HEAD" else end - start
        try:
            async with aclosing(session.read(key, start, length)) as chunks:
                async for chunk in chunks:
                    if not await _send_in_slices(chunk, scope, send):
                        session.note_broken_transfer(f"{key}:{start}")
                        return
        except DecubeError as error:
            session.note_failure(error)
            abort_connection(scope)
        else:
            await send({"type": "http.response.body", "body": b""})

    return run


async def _send_in_slices(chunk: bytes, scope: Scope, send: Send) -> bool:
    """Return whether the client is still there. Little is buffered, so that a break is noticed."""
    for start in range(0, len(chunk), _SLICE_BYTES):
        piece = chunk[start : start + _SLICE_BYTES]
        if is_disconnected(scope):
            return False
        await send({"type": "http.response.body", "body": piece, "more_body": True})
    return True
