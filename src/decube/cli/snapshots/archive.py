"""`decube snapshots download` and `upload`: snapshots as tar archives, through a server."""

import os
import tarfile
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Annotated, Any, BinaryIO, Final

from cyclopts import Parameter

from decube.cli.options import TIMEOUT_DEFAULT, Output, Server
from decube.cli.snapshots.output import SNAPSHOT
from decube.cli.terminal.errors import translate_file_error
from decube.cli.terminal.output import OutputFormat, print_line, print_object
from decube.cli.terminal.progress import ProgressCallback, progress_bar
from decube.client.responses import error_from_code
from decube.client.rest import RestClient, Upload
from decube.kit.errors import AlreadyExists, Damaged, DecubeError, Invalid, NotFound, Unavailable
from decube.kit.presence import file_exists

_CHUNK_BYTES: Final = 1 << 20
_STALL_S: Final = 300.0
"""The timeout of a read: a server with a slow location sends slowly."""
_MEDIA_TYPE: Final = "application/x-tar"


def download(
    snapshot: str,
    file: Path | None = None,
    /,
    *,
    force: Annotated[bool, Parameter(negative=(), help="Replace an existing file.")] = False,
    server: Server = Server(),
    output: Output = "table",
) -> None:
    """Download a snapshot as a tar archive, by default to ID.tar in this folder.

    The server checks the snapshot while it sends it: exit code 12 if it is damaged.
    The snapshot cannot be deleted during the download. The file appears when it
    is complete. Without --timeout, the archive may stall for 5 minutes.

    For example:

        decube snapshots download snap-20260131T120000000Z-1f2e3d4c backup.tar
        decube snapshots download before-upgrade
    """
    client = server.client(_STALL_S) if server.timeout is TIMEOUT_DEFAULT else server.client()
    snapshot_id = SNAPSHOT.find_id(client, snapshot)
    target = file or Path(f"{snapshot_id}.tar")
    exists = os.path.exists(target)  # noqa: PTH110 - never raises
    if exists and not file_exists(target):
        raise Invalid(f"cannot write {target}: it is not a regular file", field="file")
    if exists and not force:
        raise AlreadyExists(f"{target} exists already", hint="--force replaces it")
    partial = target.with_name(f"{target.name}.partial")
    old_status = _get_snapshot_status(client, snapshot_id)
    with client.download(f"{SNAPSHOT.path(snapshot_id)}/archive") as (size, chunks):
        try:
            with (
                _open_private_file(partial) as file_,
                progress_bar("downloading", in_bytes=True) as draw,
            ):
                for chunk in _iter_chunks_with_progress(chunks, size, draw):
                    file_.write(chunk)
                file_.flush()
                os.fsync(file_.fileno())
            partial.replace(target)
        except Unavailable as error:
            raise _download_error(error, server.client(), snapshot_id, old_status) from error
        except OSError as error:
            raise translate_file_error("write", target, error) from error
        finally:
            with suppress(OSError):
                partial.unlink()
    _print_result(snapshot_id, f"downloaded to {target}", output, file=str(target))


def upload(file: Path, /, *, server: Server = Server(), output: Output = "table") -> None:
    """Upload the archive of a snapshot. Exit code 4 if the server has the snapshot.

    For example:

        decube snapshots upload backup.tar
    """
    try:
        with file.open("rb") as archive:
            snapshot_id = _read_snapshot_id(archive, file)
            size = file.stat().st_size
            _require_snapshot_absent(server.client(), snapshot_id)
            with progress_bar("uploading", in_bytes=True) as draw:
                chunks = iter(lambda: archive.read(_CHUNK_BYTES), b"")
                content = _iter_chunks_with_progress(chunks, size, draw)
                path = f"{SNAPSHOT.path(snapshot_id)}/archive"
                patient = server.client(max(server.timeout.seconds, _STALL_S))
                patient.upload(path, Upload(content, size, _MEDIA_TYPE))
    except OSError as error:
        raise translate_file_error("read", file, error) from error
    _print_result(snapshot_id, "uploaded", output, file=str(file))


def _print_result(snapshot_id: str, verb: str, output: OutputFormat, **details: str) -> None:
    if output in ("json", "yaml"):
        print_object({"snapshot": snapshot_id, **details}, output)
    else:
        print_line(f"snapshot/{snapshot_id}" + (f" {verb}" if output == "table" else ""))


def _download_error(
    error: Unavailable, client: RestClient, snapshot_id: str, old_status: dict[str, Any]
) -> DecubeError:
    """Ask the server why a download broke off, which the stream itself cannot report.

    An error that was already in `old_status` is not the cause.
    """
    try:
        status = _get_snapshot_status(client, snapshot_id)
    except NotFound as gone:
        return gone
    except DecubeError:
        return error
    is_new = status.get("failed_at") != old_status.get("failed_at")
    if is_new and (code := status.get("error_code")) in (Damaged.code, NotFound.code):
        return error_from_code(code, "; ".join(status["errors"]))
    hint = f"try again; `decube snapshots verify {snapshot_id}` checks the snapshot for damage"
    error.details = {**error.details, "hint": hint}
    return error


def _get_snapshot_status(client: RestClient, snapshot_id: str) -> dict[str, Any]:
    status: dict[str, Any] = client.call("GET", f"{SNAPSHOT.path(snapshot_id)}/status")
    return status


def _open_private_file(file: Path) -> BinaryIO:
    """Open a file that only this user can read: a snapshot contains the whole store."""
    descriptor = os.open(file, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600)
    return os.fdopen(descriptor, "wb")


def _read_snapshot_id(archive: BinaryIO, file: Path) -> str:
    """Return the snapshot id of an archive, from the folder of its first member."""
    try:
        first = tarfile.TarInfo.frombuf(archive.read(tarfile.BLOCKSIZE), "utf-8", "strict")
    except (tarfile.HeaderError, UnicodeDecodeError) as error:
        raise Invalid(
            f"{file} is not the archive of a snapshot",
            field="file",
            hint="`decube snapshots download` writes one; unpack a compressed archive first",
        ) from error
    archive.seek(0)
    return SNAPSHOT.parse(first.name.partition("/")[0])


def _require_snapshot_absent(client: RestClient, snapshot_id: str) -> None:
    """Raise `AlreadyExists` if the server has the snapshot, before uploading it."""
    try:
        client.call("GET", SNAPSHOT.path(snapshot_id))
    except NotFound:
        return
    raise AlreadyExists(f"the server already has snapshot {snapshot_id}")


def _iter_chunks_with_progress(
    chunks: Iterator[bytes], size: int | None, draw: ProgressCallback
) -> Iterator[bytes]:
    done = 0
    for chunk in chunks:
        yield chunk
        done += len(chunk)
        draw(done, size)
