"""The REST routes of the files of runs: uploads, results, and the transfers of executors."""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated, Final
from urllib.parse import quote

import msgspec

from decube.jobs.api.rest.authentication import JobNamespace
from decube.jobs.api.rest.executors import EXECUTOR_WORK, ExecutorName
from decube.jobs.api.rest.log_responses import range_response
from decube.jobs.api.rest.runs import RunId
from decube.jobs.protocol import Artifacts
from decube.jobs.types import UPLOAD_PREFIX, StoredFile
from decube.serving.rest.access import user_of
from decube.serving.rest.asgi import ASGIApp, Scope
from decube.serving.rest.headers import headers_of
from decube.serving.rest.openapi.schemas import BINARY
from decube.serving.rest.parameters import Path
from decube.serving.rest.permissions import needs
from decube.serving.rest.request import body_chunks
from decube.serving.rest.responses import json_response
from decube.serving.rest.routing import STORE_ERRORS, get, put

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable

    from decube.jobs.api.authorization import JobAuthorization
    from decube.jobs.artifacts.service import ArtifactService, RunFile
    from decube.serving.rest.asgi import Receive, Send

STREAMED_SUFFIX: Final = b"/content"
_CONTENT: Final = {"application/octet-stream": BINARY}
_CONTENT_HEADERS: Final = (
    # A browser must not show a job's HTML as a page of this server.
    (b"content-type", b"application/octet-stream"),
    (b"x-content-type-options", b"nosniff"),
    (b"cache-control", b"no-store"),
)

Digest = Annotated[
    str,
    Path("The SHA-256 of the content.", schema={"type": "string", "pattern": "^[0-9a-f]{64}$"}),
]


class RunFileList(msgspec.Struct, frozen=True):
    """The result files of a run."""

    files: list[StoredFile]
    count: int


class FileReceived(msgspec.Struct, frozen=True):
    """The response to an upload. `argument` is the value for a parameter of the type `file`."""

    argument: str
    size_bytes: int


class ArtifactsRecorded(msgspec.Struct, frozen=True):
    """The response to an executor that has recorded the outputs and files of an attempt."""

    success: bool = True


class FileRoutes:
    """The handlers of the routes that send, list and read the files of runs."""

    def __init__(self, artifacts: ArtifactService, authorization: JobAuthorization) -> None:
        self._artifacts = artifacts
        self._authorization = authorization

    @put(
        "/api/v1/uploads/{sha256}/content",
        needs("create", "runs/files"),
        binary_body=True,
        response=FileReceived,
        errors=(413, *STORE_ERRORS),
    )
    async def upload_file(
        self,
        scope: Scope,
        sha256: Digest,
        namespace: JobNamespace = "",
    ) -> ASGIApp:
        """Upload a file for a parameter of a job.

        Pass the `argument` of the response when you run the job; it works for no other user. The
        file expires after `jobs.file_history`, unless an unfinished run has it.
        """
        return _receive_file(
            sha256,
            lambda chunks, size: self._artifacts.upload(
                user_of(scope), sha256, chunks, size, namespace
            ),
        )

    @get(
        "/api/v1/runs/{id}/files",
        needs("get", "runs/files", name="id"),
        errors=(404, *STORE_ERRORS),
    )
    async def list_run_files(self, run_id: RunId) -> RunFileList:
        """List the result files of a run.

        Those of a workflow are named `STEP/FILE`, or with a fan-out `STEP/MACHINE/FILE`.
        """
        files = [entry.file for entry in await self._artifacts.list_files(run_id)]
        return RunFileList(files, len(files))

    @get(
        "/api/v1/runs/{id}/files/{name:path}",
        needs("get", "runs/files", name="id"),
        other_statuses=(206,),
        response=_CONTENT,
        errors=(404, 416, *STORE_ERRORS),
    )
    async def download_run_file(
        self, scope: Scope, run_id: RunId, name: Annotated[str, Path("The file's name.")]
    ) -> ASGIApp:
        """Download a result file of a run, or the part that a `Range` header selects.

        If the job has secrets or a ServiceAccount, the user must be allowed to run it.
        `restrict_logs` applies too.
        """
        await self._authorization.authorize_files(user_of(scope), run_id)
        return self._send_file(scope, await self._artifacts.find_file(run_id, name.lstrip("/")))

    @get(
        "/api/v1/executors/{name}/runs/{id}/files/{sha256}/content",
        EXECUTOR_WORK,
        other_statuses=(206,),
        response=_CONTENT,
        errors=(404, 409, 416, *STORE_ERRORS),
    )
    async def download_input_file(
        self, scope: Scope, name: ExecutorName, run_id: RunId, sha256: Digest
    ) -> ASGIApp:
        """Download an input file of a run, as its executor."""
        granted = user_of(scope).executor_labels
        entry = await self._artifacts.find_input(name, run_id, sha256, granted)
        return self._send_file(scope, entry)

    @put(
        "/api/v1/executors/{name}/runs/{id}/files/{sha256}/content",
        EXECUTOR_WORK,
        binary_body=True,
        response=FileReceived,
        errors=(404, 409, 413, *STORE_ERRORS),
    )
    async def upload_result_file(
        self, name: ExecutorName, run_id: RunId, sha256: Digest
    ) -> ASGIApp:
        """Upload a result file of a run, as its executor."""
        return _receive_file(
            sha256,
            lambda chunks, size: self._artifacts.store_result(name, run_id, sha256, chunks, size),
        )

    @put(
        "/api/v1/executors/{name}/runs/{id}/artifacts",
        EXECUTOR_WORK,
        example={"attempt": 1, "outputs": {"VERSION": "1.2"}},
        errors=(404, 409, *STORE_ERRORS),
    )
    async def record_artifacts(
        self, name: ExecutorName, run_id: RunId, body: Artifacts
    ) -> ArtifactsRecorded:
        """Record the outputs and the uploaded files of a run, as its executor."""
        await self._artifacts.record(name, run_id, body)
        return ArtifactsRecorded()

    def _send_file(self, scope: Scope, entry: RunFile) -> ASGIApp:
        name = quote(entry.file.name.rpartition("/")[2], safe="")
        disposition = (b"content-disposition", f"attachment; filename*=UTF-8''{name}".encode())
        return range_response(
            lambda start, end: self._artifacts.read(entry, start, end),
            entry.file.size_bytes,
            headers_of(scope).get(b"range", b""),
            (*_CONTENT_HEADERS, disposition),
        )


def _receive_file(
    sha256: str, store: Callable[[AsyncIterator[bytes], int], Awaitable[int]]
) -> ASGIApp:
    """Return an application that streams the request's body and its announced size to `store`."""

    async def store_while_receiving(scope: Scope, receive: Receive, send: Send) -> None:
        expected_bytes = int(headers_of(scope).get(b"content-length", 0))
        size = await store(body_chunks(receive, "file"), expected_bytes)
        await json_response(200, FileReceived(UPLOAD_PREFIX + sha256, size))(scope, receive, send)

    return store_while_receiving
