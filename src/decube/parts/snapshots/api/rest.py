"""The REST routes of snapshots, below `/api/v1/snapshots`."""

from __future__ import annotations

import asyncio
from contextlib import aclosing
from typing import TYPE_CHECKING

from litestar import delete, get, post, put
from litestar.params import RawBody
from litestar.types import ASGIApp, Scope

from decube.kit.errors import DecubeError, Unavailable
from decube.parts.snapshots.api.shapes import (
    SnapshotCreated,
    SnapshotCreation,
    SnapshotFound,
    SnapshotList,
    SnapshotRestore,
    SnapshotRestored,
)
from decube.parts.snapshots.service import SnapshotDraft
from decube.serving.rest.access import set_object
from decube.serving.rest.bodies import BodyReader
from decube.serving.rest.connection import break_off
from decube.serving.rest.errors import Problem
from decube.serving.rest.headers import headers_of
from decube.serving.rest.permissions import needs
from decube.serving.rest.queries import read_boolean, read_count, read_query
from decube.serving.rest.responses import Deleted, json_response

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from litestar.handlers import HTTPRouteHandler
    from litestar.types import Receive, Send

    from decube.access.permissions import Verb
    from decube.model.recovery import Consequence
    from decube.parts.snapshots.service import Download, Snapshots
    from decube.serving.rest.permissions import Needs

LIST_PATH = "/api/v1/snapshots"
SNAPSHOT_PATH = "/api/v1/snapshots/{id:str}"
ARCHIVE_PATH = "/api/v1/snapshots/{id:str}/archive"
LIST_PARAMETERS = ("limit", "continue")
CREATE_PARAMETERS = ("wait",)
STREAMED_SUFFIX = b"/archive"
ARCHIVE_TYPES = ("application/octet-stream", "application/x-tar")

_OK, _CREATED, _ACCEPTED, _UNSUPPORTED_MEDIA_TYPE = 200, 201, 202, 415
_creations = BodyReader(SnapshotCreation)
_restores = BodyReader(SnapshotRestore)


class SnapshotRoutes:
    """The handlers over one snapshot service."""

    def __init__(self, snapshots: Snapshots) -> None:
        self._snapshots = snapshots

    def handlers(self) -> list[HTTPRouteHandler]:
        """Return what the application routes to."""
        return [
            get(LIST_PATH, opt=needs("list", "snapshots"))(self.list_snapshots),
            post(LIST_PATH, opt=needs("create", "snapshots"))(self.create_snapshot),
            get(SNAPSHOT_PATH, opt=_of_one("get"))(self.get_snapshot),
            delete(SNAPSHOT_PATH, status_code=_OK, opt=_of_one("delete"))(self.delete_snapshot),
            get(f"{SNAPSHOT_PATH}/status", opt=_of_one("get"))(self.get_status),
            post(f"{SNAPSHOT_PATH}/verify", status_code=_OK, opt=_of_one("get", "verify"))(
                self.verify_snapshot
            ),
            post(f"{SNAPSHOT_PATH}/restore", status_code=_OK, opt=_of_one("create", "restore"))(
                self.restore_snapshot
            ),
            # An archive contains the whole store, also what its reader could not read otherwise.
            get(ARCHIVE_PATH, opt=_of_one("get", "archive"))(self.get_archive),
            put(ARCHIVE_PATH, status_code=_CREATED, opt=_of_one("create", "archive"))(
                self.put_archive
            ),
        ]

    async def list_snapshots(self, scope: Scope) -> ASGIApp:
        """Read a page of snapshots."""
        parameters = read_query(scope, LIST_PARAMETERS)
        page = await self._snapshots.list(
            read_count(parameters, "limit"), parameters.get("continue", "")
        )
        snapshots = SnapshotList(
            page.snapshots, len(page.snapshots), page.continue_token, page.unreadable
        )
        return json_response(_OK, snapshots)

    async def create_snapshot(self, scope: Scope, body: RawBody) -> ASGIApp:
        """Create a snapshot, and wait for it unless `wait=false`."""
        parameters = read_query(scope, CREATE_PARAMETERS)
        creation = _creations.read(scope, body) if body else SnapshotCreation()
        draft = SnapshotDraft(name=creation.name, metadata=creation.metadata)
        if "wait" in parameters and not read_boolean(parameters, "wait"):
            snapshot, _ = self._snapshots.begin(draft)
            set_object(scope, snapshot.id)
            return json_response(_ACCEPTED, SnapshotCreated(snapshot))
        snapshot = await self._snapshots.create(draft)
        set_object(scope, snapshot.id)
        return json_response(_CREATED, SnapshotCreated(snapshot))

    async def get_snapshot(self, scope: Scope) -> ASGIApp:
        """Read a snapshot."""
        read_query(scope, ())
        return json_response(_OK, SnapshotFound(await self._snapshots.get(_id(scope))))

    async def delete_snapshot(self, scope: Scope) -> ASGIApp:
        """Delete a snapshot."""
        read_query(scope, ())
        return json_response(_OK, Deleted(await self._snapshots.delete(_id(scope))))

    async def get_status(self, scope: Scope) -> ASGIApp:
        """Read the progress of a snapshot's activity."""
        read_query(scope, ())
        return json_response(_OK, await self._snapshots.progress(_id(scope)))

    async def verify_snapshot(self, scope: Scope) -> ASGIApp:
        """Read a whole snapshot and check every hash."""
        read_query(scope, ())
        return json_response(_OK, await self._snapshots.verify(_id(scope)))

    async def restore_snapshot(self, scope: Scope, body: RawBody) -> ASGIApp:
        """Restore a snapshot in place, with all checks if there is no body."""
        read_query(scope, ())
        restore = _restores.read(scope, body) if body else SnapshotRestore()
        if restore.dry_run:
            planned = await self._snapshots.preview(
                _id(scope), skip_hash_check=restore.skip_hash_check
            )
            return json_response(_OK, SnapshotRestored("", consequences=tuple(planned)))
        found: list[Consequence] = []
        revision = await self._snapshots.restore(
            _id(scope), skip_hash_check=restore.skip_hash_check, report=found.extend
        )
        return json_response(_OK, SnapshotRestored(str(revision), consequences=tuple(found)))

    async def get_archive(self, scope: Scope) -> ASGIApp:
        """Stream a snapshot as a tar archive."""
        read_query(scope, ())
        return _ArchiveAnswer(await self._snapshots.download(_id(scope)))

    async def put_archive(self, scope: Scope) -> ASGIApp:
        """Store the snapshot of an archive."""
        read_query(scope, ())
        _check_archive_type(scope)
        return _ArchiveReader(self._snapshots)


class _ArchiveAnswer:
    """Streams an archive until the client disconnects.

    An error after the first byte breaks off the connection; the route `status` has the reason.
    """

    def __init__(self, download: Download) -> None:
        self._download = download
        self._has_begun = False

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        gone = asyncio.create_task(_wait_until_gone(receive), name="archive-client-gone")
        try:
            await self._stream(send, gone)
        except DecubeError:
            if not self._has_begun:
                raise
            break_off(scope)
            await gone
        finally:
            gone.cancel()
            await asyncio.gather(gone, return_exceptions=True)

    async def _stream(self, send: Send, gone: asyncio.Task[None]) -> None:
        download = self._download
        name = f'attachment; filename="{download.id}.tar"'.encode()
        headers = [
            (b"content-type", b"application/x-tar"),
            (b"content-length", b"%d" % download.size_bytes),
            (b"content-disposition", name),
        ]
        async with aclosing(download.content) as pieces:
            # An error before the first piece still gets a normal response.
            first = await anext(pieces)
            self._has_begun = True
            await send({"type": "http.response.start", "status": _OK, "headers": headers})
            await send({"type": "http.response.body", "body": first, "more_body": True})
            async for piece in pieces:
                if gone.done():
                    break
                await send({"type": "http.response.body", "body": piece, "more_body": True})
        await send({"type": "http.response.body", "body": b"", "more_body": False})


class _ArchiveReader:
    """Stores an archive of any size while it arrives."""

    def __init__(self, snapshots: Snapshots) -> None:
        self._snapshots = snapshots

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        snapshot_id = _id(scope)
        snapshot = await self._snapshots.upload(snapshot_id, _body(receive))
        await json_response(_CREATED, SnapshotCreated(snapshot))(scope, receive, send)


async def _wait_until_gone(receive: Receive) -> None:
    while (await receive())["type"] != "http.disconnect":
        pass


async def _body(receive: Receive) -> AsyncIterator[bytes]:
    while True:
        message = await receive()
        if message["type"] == "http.disconnect":
            raise Unavailable("the client disconnected before the end of the archive")
        if message["type"] == "http.request":
            yield message["body"]
            if not message.get("more_body"):
                return


def _check_archive_type(scope: Scope) -> None:
    given = headers_of(scope).get(b"content-type", b"").decode("latin-1")
    if given.partition(";")[0].strip().lower() in ARCHIVE_TYPES:
        return
    raise Problem(
        _UNSUPPORTED_MEDIA_TYPE,
        "unsupported_media_type",
        f"the content-type of an archive is {' or '.join(ARCHIVE_TYPES)}",
    )


def _of_one(verb: Verb, action: str = "") -> dict[str, Needs]:
    return needs(verb, f"snapshots/{action}" if action else "snapshots", name="id")


def _id(scope: Scope) -> str:
    snapshot_id: str = scope["path_params"]["id"]
    return snapshot_id
