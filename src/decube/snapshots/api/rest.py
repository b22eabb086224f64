"""The REST routes of snapshots, below `/api/v1/snapshots`."""

from __future__ import annotations

import asyncio
from contextlib import aclosing
from typing import TYPE_CHECKING, Annotated, Final

from decube.kit.errors import DecubeError
from decube.kit.tasks import cancel_and_wait
from decube.serving.rest.access import set_dry_run, set_object, user_of
from decube.serving.rest.asgi import ASGIApp, Scope
from decube.serving.rest.errors import HttpError
from decube.serving.rest.headers import headers_of
from decube.serving.rest.openapi.schemas import ANNOTATIONS, BINARY, NON_EMPTY_STRING, PRINTABLE
from decube.serving.rest.parameters import ContinueToken, Path, Query, Schema
from decube.serving.rest.permissions import needs
from decube.serving.rest.request import body_chunks
from decube.serving.rest.responses import Deleted, json_response
from decube.serving.rest.routing import STORE_ERRORS, delete, get, post, put
from decube.serving.rest.streams import wait_for_disconnect
from decube.serving.rest.transport.connection import abort_connection
from decube.snapshots.api.bodies import (
    SnapshotCreated,
    SnapshotCreation,
    SnapshotFound,
    SnapshotList,
    SnapshotRestore,
    SnapshotRestored,
)
from decube.snapshots.service import PAGE_LIMIT_DEFAULT, PAGE_LIMIT_MAX, SnapshotDraft
from decube.snapshots.types import NAME_LENGTH_MAX, SnapshotProgress, SnapshotVerification

if TYPE_CHECKING:
    from decube.model.recovery import Consequence
    from decube.serving.rest.asgi import Receive, Send
    from decube.snapshots.service import Download, Snapshots

STREAMED_SUFFIX: Final = b"/archive"
ARCHIVE_TYPES: Final = ("application/octet-stream", "application/x-tar")
_LOCATION_ERRORS: Final = (404, *STORE_ERRORS)
_READ_ERRORS: Final = (422, *_LOCATION_ERRORS)

SnapshotId = Annotated[
    str,
    Path(
        "The snapshot's id, such as `snap-20260131T120000000Z-1f2e3d4c`, or its name if no other "
        "snapshot has it.",
        name="id",
        schema=NON_EMPTY_STRING,
    ),
]
SnapshotLimit = Annotated[
    int,
    Query(
        f"Maximum number of snapshots on a page; 0 means {PAGE_LIMIT_DEFAULT}.",
        maximum=PAGE_LIMIT_MAX,
    ),
]
Own = Annotated[
    bool,
    Query(
        "Whether to omit the snapshots of other stores in the same location. Pages are then "
        "joined until one has a restorable snapshot, which can exceed `limit`."
    ),
]
Wait = Annotated[bool, Query("Whether to wait until the snapshot is completed (the default).")]


class SnapshotRoutes:
    """The handlers of the snapshot routes."""

    def __init__(self, snapshots: Snapshots) -> None:
        self._snapshots = snapshots

    @get("/api/v1/snapshots", needs("list", "snapshots"), errors=_LOCATION_ERRORS)
    async def list_snapshots(
        self, limit: SnapshotLimit = 0, continue_token: ContinueToken = "", *, own: Own = False
    ) -> SnapshotList:
        """List snapshots.

        All snapshots in the location, the newest first, and those that this server is creating or
        recently failed to create.
        """
        read_page = self._snapshots.list_own if own else self._snapshots.list
        page = await read_page(limit, continue_token)
        return SnapshotList(
            page.snapshots, len(page.snapshots), page.continue_token, page.unreadable
        )

    @post(
        "/api/v1/snapshots",
        needs("create", "snapshots"),
        example={"name": "before-upgrade", "metadata": {"by": "admin"}},
        status=201,
        other_statuses=(202,),
        response=SnapshotCreated,
        errors=(409, 410, *_LOCATION_ERRORS),
    )
    async def create_snapshot(
        self, scope: Scope, body: SnapshotCreation | None, *, wait: Wait = True
    ) -> ASGIApp:
        """Create a snapshot.

        A snapshot contains the store at one revision; writes continue. 409 while another one is
        created. With `wait=false` the response is a 202 with the status `creating`: read the
        snapshot by its id later. The creation continues if the client disconnects. With the backend
        `etcd`, 410 if that revision was compacted: try again.
        """
        creation = body or SnapshotCreation()
        draft = SnapshotDraft(
            name=creation.name, metadata=creation.metadata, user=user_of(scope).name
        )
        if wait:
            snapshot = await self._snapshots.create(draft)
        else:
            snapshot, _ = await self._snapshots.admit(draft)
        set_object(scope, snapshot.id)
        return json_response(201 if wait else 202, SnapshotCreated(snapshot))

    @get("/api/v1/snapshots/{id}", needs("get", "snapshots", name="id"), errors=_READ_ERRORS)
    async def get_snapshot(self, snapshot_id: SnapshotId) -> SnapshotFound:
        """Read a snapshot."""
        return SnapshotFound(await self._snapshots.get(snapshot_id))

    @delete(
        "/api/v1/snapshots/{id}",
        needs("delete", "snapshots", name="id"),
        errors=(409, *_LOCATION_ERRORS),
    )
    async def delete_snapshot(self, snapshot_id: SnapshotId) -> Deleted:
        """Delete a snapshot with all its chunks.

        A missing snapshot is not an error. 409 while it is in use.
        """
        return Deleted(await self._snapshots.delete(snapshot_id))

    @get("/api/v1/snapshots/{id}/status", needs("get", "snapshots", name="id"), errors=_READ_ERRORS)
    async def get_snapshot_status(self, snapshot_id: SnapshotId) -> SnapshotProgress:
        """Read the progress of a creation, verification or restore."""
        return await self._snapshots.progress(snapshot_id)

    @post(
        "/api/v1/snapshots/{id}/verify",
        needs("get", "snapshots/verify", name="id"),
        errors=_LOCATION_ERRORS,
    )
    async def verify_snapshot(self, scope: Scope, snapshot_id: SnapshotId) -> SnapshotVerification:
        """Read a whole snapshot and check every hash.

        `valid` is false for a damaged snapshot, and for one that no key of the server's identity
        file decrypts.
        """
        return await self._snapshots.verify(snapshot_id, user=user_of(scope).name)

    @post(
        "/api/v1/snapshots/{id}/restore",
        needs("create", "snapshots/restore", name="id"),
        example={"skip_hash_check": False},
        errors=(409, *_LOCATION_ERRORS),
    )
    async def restore_snapshot(
        self, scope: Scope, snapshot_id: SnapshotId, body: SnapshotRestore | None
    ) -> SnapshotRestored:
        """Restore a snapshot in place.

        The store then contains the data of the snapshot, at a revision above every earlier one.
        Earlier revisions are compacted, and watches end. Nothing changes if the snapshot is damaged
        (422 `damaged`) or cannot be decrypted (403), or with the backend `etcd` (400). An empty
        body means all checks.
        """
        options = body or SnapshotRestore()
        if options.dry_run:
            set_dry_run(scope)
            planned = await self._snapshots.preview(
                snapshot_id, skip_hash_check=options.skip_hash_check
            )
            return SnapshotRestored("", consequences=tuple(planned))
        consequences: list[Consequence] = []
        revision = await self._snapshots.restore(
            snapshot_id,
            skip_hash_check=options.skip_hash_check,
            report=consequences.extend,
            user=user_of(scope).name,
        )
        return SnapshotRestored(str(revision), consequences=tuple(consequences))

    # A permission of its own: an archive contains keys that its reader could not read otherwise.
    @get(
        "/api/v1/snapshots/{id}/archive",
        needs("get", "snapshots/archive", name="id"),
        response={"application/x-tar": BINARY},
        errors=_READ_ERRORS,
    )
    async def download_snapshot(self, snapshot_id: SnapshotId) -> ASGIApp:
        """Download a snapshot as a tar archive."""
        return _ArchiveResponse(await self._snapshots.download(snapshot_id))

    @put(
        "/api/v1/snapshots/{id}/archive",
        needs("create", "snapshots/archive", name="id"),
        binary_body=True,
        status=201,
        response=SnapshotCreated,
        errors=(409, 415, *_READ_ERRORS),
    )
    async def upload_snapshot(self, scope: Scope, snapshot_id: SnapshotId) -> ASGIApp:
        """Upload a snapshot that was downloaded.

        Every size and hash is checked. 409 if the snapshot exists. Needs the id.
        """
        _validate_archive_type(scope)

        async def store_while_receiving(scope: Scope, receive: Receive, send: Send) -> None:
            snapshot = await self._snapshots.upload(snapshot_id, body_chunks(receive, "archive"))
            await json_response(201, SnapshotCreated(snapshot))(scope, receive, send)

        return store_while_receiving


class _ArchiveResponse:
    """Streams an archive until the client disconnects.

    An error after the first byte aborts the connection; the route `status` has the reason.
    """

    def __init__(self, download: Download) -> None:
        self._download = download
        self._has_started = False

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        disconnect = asyncio.create_task(
            wait_for_disconnect(receive), name="archive-client-disconnect"
        )
        try:
            await self._stream_archive(send, disconnect)
        except DecubeError:
            if not self._has_started:
                raise
            abort_connection(scope)
            await disconnect
        finally:
            await cancel_and_wait(disconnect)

    async def _stream_archive(self, send: Send, disconnect: asyncio.Task[None]) -> None:
        download = self._download
        name = f'attachment; filename="{download.id}.tar"'.encode()
        headers = [
            (b"content-type", b"application/x-tar"),
            (b"content-length", b"%d" % download.size_bytes),
            (b"content-disposition", name),
        ]
        async with aclosing(download.content) as chunks:
            # An error before the first chunk still gets a normal response.
            first = await anext(chunks)
            self._has_started = True
            await send({"type": "http.response.start", "status": 200, "headers": headers})
            await send({"type": "http.response.body", "body": first, "more_body": True})
            async for chunk in chunks:
                if disconnect.done():
                    break
                await send({"type": "http.response.body", "body": chunk, "more_body": True})
        await send({"type": "http.response.body", "body": b"", "more_body": False})


def _validate_archive_type(scope: Scope) -> None:
    content_type = headers_of(scope).get(b"content-type", b"").decode("latin-1")
    if content_type.partition(";")[0].strip().lower() in ARCHIVE_TYPES:
        return
    raise HttpError(
        415,
        "unsupported_media_type",
        f"the content-type of an archive is {' or '.join(ARCHIVE_TYPES)}",
    )


def refine_schemas(schemas: dict[str, Schema]) -> None:
    """Add the constraints that the types do not express to the OpenAPI schemas."""
    properties = schemas["SnapshotCreation"]["properties"]
    properties["name"] |= {"pattern": f"^{PRINTABLE}*$", "maxLength": NAME_LENGTH_MAX}
    properties["metadata"] |= ANNOTATIONS
