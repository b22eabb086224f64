"""Serves restic's REST protocol below `/decube/v1/backup-repository/`.

The password of a request is the token of a session, which selects the repository and what may be
done with it. Nodes thus need no credentials of the location, and restic never contacts it.
"""

from __future__ import annotations

import base64
import re
from contextlib import aclosing, suppress
from http import HTTPStatus
from typing import TYPE_CHECKING, Final

import msgspec

from decube.access.users import User
from decube.apiserver.http.responses import HijackedResponse, Response
from decube.backups.server.repository import FILE_NAME
from decube.backups.types import REPOSITORY_PATH
from decube.kit.errors import DecubeError, status_codes_for_error
from decube.kube.errors import StatusError, bad_request
from decube.serving.rest.transport.connection import (
    abort_connection,
    admit,
    is_disconnected,
    stream_body,
)

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable

    from decube.apiserver.http.request import ApiRequest
    from decube.backups.server.sessions import Session
    from decube.serving.rest.asgi import Scope, Send

_PATH: Final = re.compile(rf"config|(data|index|keys|locks|snapshots)/({FILE_NAME})?")
_RANGE: Final = re.compile(r"bytes=([0-9]{1,15})-([0-9]{1,15})?")
_LISTING: Final = b"application/vnd.x.restic.rest.v2"
_BINARY: Final = b"application/octet-stream"
_FILE_BYTES_MAX: Final = 1 << 30
_PIECE_BYTES: Final = 1 << 20
"""The location writes each piece in a thread."""
_USER: Final = User(name="system:backups", method="internal")


async def serve_repository(
    find_session: Callable[[str], Session | None], request: ApiRequest
) -> Response | HijackedResponse:
    """Respond to restic. Raises `StatusError`."""
    session = find_session(_password_of(request))
    if session is None:
        raise StatusError("Unauthorized", "no backup or restore has this token")
    request.user = _USER
    admit(request.scope, _USER)
    path = _PATH.fullmatch(request.path.removeprefix(REPOSITORY_PATH))
    if path is None:
        return Response(HTTPStatus.NOT_FOUND.value, b"")
    try:
        return await _serve_file(session, request, path[1] or "config", path[2] or "")
    except DecubeError as error:
        session.note_failure(error)
        return Response(status_codes_for_error(error).http_status, b"")


async def _serve_file(
    session: Session, request: ApiRequest, kind: str, name: str
) -> Response | HijackedResponse:
    repository, method = session.repository, request.method
    if kind != "config" and not name and method == "GET":
        listed = [{"name": n, "size": size} for n, size in (await repository.list(kind)).items()]
        return Response(HTTPStatus.OK.value, msgspec.json.encode(listed), _LISTING)
    if method in ("GET", "HEAD") and (name or kind == "config"):
        return await _download(session, request, repository.key(kind, name))
    if method == "POST" and name:
        await session.write(kind, name, _pieces(request))
    elif method == "DELETE" and name:
        await session.delete(kind, name)
    else:
        return Response(HTTPStatus.METHOD_NOT_ALLOWED.value, b"")
    return Response(HTTPStatus.OK.value, b"")


def _password_of(request: ApiRequest) -> str:
    with suppress(ValueError):
        encoded = request.header(b"authorization").removeprefix("Basic ")
        return base64.b64decode(encoded).decode().partition(":")[2]
    return ""


async def _pieces(request: ApiRequest) -> AsyncIterator[bytes]:
    """Yield the body. It raises if that is cut off, so the location keeps nothing of it."""
    stream_body(request.scope)
    chunks: list[bytes] = []
    size = total = 0
    async for chunk in request.body_chunks():
        chunks.append(chunk)
        size, total = size + len(chunk), total + len(chunk)
        if total > _FILE_BYTES_MAX:
            raise bad_request("the file is too large")
        if size >= _PIECE_BYTES:
            yield b"".join(chunks)
            chunks, size = [], 0
    if chunks:
        yield b"".join(chunks)


async def _download(session: Session, request: ApiRequest, key: str) -> HijackedResponse:
    size = (await session.repository.files.find(key)).size_bytes
    start, end, status = 0, size, HTTPStatus.OK
    if part := _RANGE.fullmatch(request.header(b"range")):
        start, end = int(part[1]), min(int(part[2] or size) + 1, size)
        status = HTTPStatus.PARTIAL_CONTENT
        if start >= end:
            start, end, status = 0, 0, HTTPStatus.REQUESTED_RANGE_NOT_SATISFIABLE

    async def run(scope: Scope, send: Send) -> None:
        headers = [(b"content-type", _BINARY), (b"content-length", b"%d" % (end - start))]
        await send({"type": "http.response.start", "status": status.value, "headers": headers})
        length = 0 if request.method == "HEAD" else end - start
        try:
            async with aclosing(session.read(key, start, length)) as chunks:
                async for chunk in chunks:
                    await send({"type": "http.response.body", "body": chunk, "more_body": True})
                    if is_disconnected(scope):
                        return
        except DecubeError as error:
            session.note_failure(error)
            abort_connection(scope)
        else:
            await send({"type": "http.response.body", "body": b""})

    return HijackedResponse(run)
