"""Downloads the inputs of one attempt, and uploads what it has produced.

Everything here blocks, and runs in a thread. Requests are retried, because a restart or a failover
of the server must not fail a run.
"""

from __future__ import annotations

import hashlib
import os
import stat
import threading
from functools import partial
from typing import TYPE_CHECKING, BinaryIO, Final, NamedTuple
from urllib.parse import quote

import msgspec

from decube.client.file_batches import transfer_in_batches
from decube.client.rest import Upload
from decube.jobs.executor.runtimes.interface import SCRIPTS, parse_attempt_key
from decube.jobs.executor.transfers.outputs import mask_values, parse_outputs
from decube.jobs.executor.transfers.recent import SMALL_FILE_BYTES_MAX, RecentFiles
from decube.jobs.file_names import selects
from decube.jobs.protocol import Artifacts
from decube.jobs.scripts import unpack_scripts
from decube.jobs.types import StoredFile
from decube.kit.backoff import Backoff, BackoffPolicy
from decube.kit.boot_clock import seconds_since_boot
from decube.kit.errors import (
    Closed,
    Conflict,
    Corrupt,
    DecubeError,
    Exhausted,
    Invalid,
    NotFound,
    NotLeader,
    Unavailable,
    system_reason,
)
from decube.model.names import quoted

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence

    from decube.client.rest import RestClient
    from decube.client.signed_token import SignedToken
    from decube.jobs.executor.transfers.directory import ExchangeDirectory, ExchangeState
    from decube.jobs.types import InputFile

_CHUNK_BYTES: Final = 1 << 20
_TIMEOUT_S: Final = 30.0
_BACKOFF: Final = BackoffPolicy(max_s=3.0)
_OUTAGE_S_MAX: Final = 600.0
_REJECTION_S_MAX: Final = 60.0
"""A run or a file can seem absent for a while: after a rollback, or while its server restarts."""


class FileServer(NamedTuple):
    """How an executor reaches its server for files. `connect` copies one client."""

    executor: str
    connect: Callable[[], RestClient]
    token: SignedToken


class FileTransfer:
    """One transfer of an attempt's files. Setting `aborted` ends it with the next chunk.

    After an upload, `recorded` is what the server has accepted.
    """

    def __init__(
        self, server: FileServer, attempt: str, directory: ExchangeDirectory, recent: RecentFiles
    ) -> None:
        self._run, self._number = parse_attempt_key(attempt)
        self.aborted = threading.Event()
        self.recorded: Artifacts | None = None
        self._server = server
        self._directory = directory
        self._recent = recent
        self._path = f"/api/v1/executors/{quote(server.executor, safe='')}/runs/{self._run}"

    def download(self, inputs: Sequence[InputFile]) -> str:
        """Download the inputs. Returns why that failed, or ""."""
        by_path = {entry.path: entry for entry in inputs}  # no two threads may write one file
        try:
            list(transfer_in_batches(self._download_input, by_path.values(), _size_of_input))
        except Unavailable as error:
            return error.message
        return ""

    def download_scripts(self, stored: StoredFile) -> str:
        """Download and unpack the scripts of a job from Git. Returns why that failed, or ""."""

        def download(client: RestClient) -> None:
            with client.download(self._content_path(stored)) as (_, chunks):
                archive = b"".join(chunks)
            for script in unpack_scripts(stored, archive):
                with self._directory.create_input(
                    script.name, is_executable=script.is_executable, folder=SCRIPTS
                ) as file:
                    file.write(script.content)

        try:
            self._retry(download)
        except (DecubeError, OSError) as error:
            return f"cannot get its scripts: {_describe_error(error)}"
        return ""

    def upload(self, state: ExchangeState, secrets: Sequence[str], *, has_succeeded: bool) -> str:
        """Send the server all outputs and files that are valid. Returns what was wrong, or "".

        Only a job that `has_succeeded` must have produced all that it declares.
        """
        problems: list[str] = []
        written: dict[str, str] = {}
        files: list[StoredFile] = []
        try:
            written = parse_outputs(self._directory.read_outputs())
        except (DecubeError, OSError) as error:
            problems.append(_describe_error(error, "cannot read $DECUBE_OUTPUTS: "))
        try:
            sizes = self._measure_valid_results(problems)
            for file in self._upload_results(sizes, state.result_bytes_max):
                files.append(file)  # noqa: PERF402 - the files before an error are kept
        except (DecubeError, OSError) as error:
            problems.append(_describe_error(error, "cannot read $DECUBE_RESULTS: "))
        outputs = mask_values(written, secrets)
        if outputs or files:
            artifacts = Artifacts(
                attempt=self._number,
                outputs=outputs,
                files=tuple(files),
                masked_outputs=tuple(name for name in written if outputs[name] != written[name]),
            )
            body, path = msgspec.to_builtins(artifacts), f"{self._path}/artifacts"
            try:
                self._retry(lambda client: client.call("PUT", path, body=body))
                self.recorded = artifacts
            except DecubeError as error:
                problems.append(f"cannot record its outputs and files: {error.message}")
        if has_succeeded:
            problems += _missing_artifacts(state, outputs, files)
        return problems[0] if problems else ""

    def close(self) -> None:
        """Close the idle connections, because a server has room for few of each executor."""
        self._server.connect().close()

    def _measure_valid_results(self, problems: list[str]) -> dict[str, int]:
        """Return the size of each valid result file, and add a problem for each other one."""
        sizes = {}
        for name in self._directory.list_results():
            try:
                with self._directory.open_result(name) as file:
                    sizes[name] = os.fstat(file.fileno()).st_size
            except (Invalid, OSError) as error:
                problems.append(_describe_error(error, f"cannot read the result {quoted(name)}: "))
        return sizes

    def _upload_results(self, sizes: dict[str, int], bytes_max: int) -> Iterator[StoredFile]:
        total = sum(sizes.values())
        if bytes_max and total > bytes_max:
            raise Invalid(
                f"$DECUBE_RESULTS has {total} bytes, and jobs.file_max_bytes allows {bytes_max}"
            )
        return transfer_in_batches(self._upload_result, sizes, lambda name: sizes[name])

    def _upload_result(self, name: str) -> StoredFile:
        with self._directory.open_result(name) as file:
            status, digest = os.fstat(file.fileno()), hashlib.sha256()
            for chunk in self._read_chunks(file, status.st_size):
                digest.update(chunk)
                if len(chunk) == status.st_size <= SMALL_FILE_BYTES_MAX:
                    self._recent.add(self._run, digest.hexdigest(), chunk)
            is_executable = bool(status.st_mode & stat.S_IXUSR)
            stored = StoredFile(name, digest.hexdigest(), status.st_size, is_executable)
            try:
                self._retry(partial(self._upload_file, file, stored))
            except DecubeError as error:
                message = f"cannot store the result {quoted(name)}: {error.message}"
                raise Unavailable(message) from error
        return stored

    def _upload_file(self, file: BinaryIO, stored: StoredFile, client: RestClient) -> None:
        chunks = self._read_chunks(file, stored.size_bytes)
        upload = Upload(chunks, stored.size_bytes, "application/octet-stream")
        client.upload(self._content_path(stored), upload)

    def _read_chunks(self, file: BinaryIO, size_bytes: int) -> Iterator[bytes]:
        file.seek(0)
        while size_bytes:
            self._raise_if_aborted()
            chunk = file.read(min(size_bytes, _CHUNK_BYTES))
            if not chunk:
                raise Invalid("a result became shorter while it was read")
            size_bytes -= len(chunk)
            yield chunk

    def _download_input(self, entry: InputFile) -> None:
        try:
            self._retry(partial(self._download_file, entry))
        except (DecubeError, OSError) as error:
            message = f"cannot get the input {quoted(entry.path)}: {_describe_error(error)}"
            raise Unavailable(message) from error

    def _download_file(self, entry: InputFile, client: RestClient) -> None:
        digest, stored = hashlib.sha256(), entry.file
        with self._directory.create_input(entry.path, is_executable=stored.is_executable) as file:
            if (content := self._recent.get(entry.run, stored.sha256)) is not None:
                file.write(content)
                return
            with client.download(self._content_path(stored)) as (_, chunks):
                for chunk in chunks:
                    self._raise_if_aborted()
                    digest.update(chunk)
                    file.write(chunk)
        if digest.hexdigest() != stored.sha256:
            raise Corrupt("the stored file is damaged: it has another SHA-256")

    def _content_path(self, stored: StoredFile) -> str:
        return f"{self._path}/files/{stored.sha256}/content"

    def _retry(self, request: Callable[[RestClient], object]) -> None:
        """Repeat a request while its error can pass. Raises the last error."""
        backoff, failing_since_s = Backoff(_BACKOFF), 0.0
        while True:
            self._raise_if_aborted()
            try:
                self._server.token.use(lambda token: request(self._client_with(token)))
            except DecubeError as error:
                now_s = seconds_since_boot()
                failing_since_s = failing_since_s or now_s
                if now_s - failing_since_s >= _patience_s(error):
                    raise
                self.aborted.wait(backoff.next_delay_s())
            else:
                return

    def _client_with(self, token: str) -> RestClient:
        client = self._server.connect()
        client.token, client.find_local_token, client.timeout_s = token, None, _TIMEOUT_S
        return client

    def _raise_if_aborted(self) -> None:
        if self.aborted.is_set():
            raise Closed("the run was stopped")


def _size_of_input(entry: InputFile) -> int:
    return entry.file.size_bytes


def _patience_s(error: DecubeError) -> float:
    """Return for how long a request is retried after this error."""
    if isinstance(error, (Unavailable, NotLeader)):
        return _OUTAGE_S_MAX
    return _REJECTION_S_MAX if isinstance(error, (Conflict, Exhausted, NotFound)) else 0.0


def _missing_artifacts(
    state: ExchangeState, outputs: dict[str, str], files: Sequence[StoredFile]
) -> Iterator[str]:
    for name in state.outputs:
        if name not in outputs:
            yield f"it did not write {name} to $DECUBE_OUTPUTS"
    for pattern in state.results:
        if not any(selects(pattern, file.name) for file in files):
            yield f"it left no file {quoted(pattern)} in $DECUBE_RESULTS"


def _describe_error(error: DecubeError | OSError, system_prefix: str = "") -> str:
    return error.message if isinstance(error, DecubeError) else system_prefix + system_reason(error)
