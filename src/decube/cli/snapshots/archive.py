"""`decube snapshots download` and `upload`: snapshots as tar archives, through a server."""

import os
import tarfile
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Annotated, Any, BinaryIO, Final

from cyclopts import Parameter

from decube.cli.options import Node, Output
from decube.cli.output import OutputFormat, print_line, print_object
from decube.cli.progress import Report, progress_bar
from decube.cli.snapshots.output import SNAPSHOT
from decube.client.responses import error_from_code
from decube.client.rest import RestClient, Upload
from decube.kit.errors import (
    AlreadyExists,
    Damaged,
    DecubeError,
    Denied,
    Exhausted,
    Invalid,
    NotFound,
    Unavailable,
    system_reason,
)

_PIECE_BYTES: Final = 1 << 20
_STALL_S: Final = 300.0
"""The timeout of a read: a server with a slow location sends slowly."""
_MEDIA_TYPE: Final = "application/x-tar"


def download(
    snapshot: str,
    file: Path | None = None,
    /,
    *,
    force: Annotated[bool, Parameter(negative=(), help="Replace an existing file.")] = False,
    node: Node = Node(),
    output: Output = "table",
) -> None:
    """Download a snapshot as a tar archive, by default to ID.tar in this folder.

    The server checks the snapshot while it sends it: exit code 12 if it is damaged.
    The snapshot cannot be deleted during the download. The file appears when it
    is complete.

    For example:

        decube snapshots download snap-20260131T120000000Z-1f2e3d4c backup.tar
        decube snapshots download before-upgrade
    """
    client = _patient(node)
    snapshot_id = SNAPSHOT.find_id(client, snapshot)
    target = file or Path(f"{snapshot_id}.tar")
    if target.exists() and not force:
        raise AlreadyExists(f"{target} exists already", hint="--force replaces it")
    partial = target.with_name(f"{target.name}.partial")
    before = _status(client, snapshot_id)
    with client.download(f"{SNAPSHOT.path(snapshot_id)}/archive") as (size, pieces):
        try:
            with _private(partial) as file_, progress_bar("downloading", in_bytes=True) as draw:
                for piece in _with_progress(pieces, size, draw):
                    file_.write(piece)
            partial.replace(target)
        except Unavailable as error:
            raise _cause(error, node.client(), snapshot_id, before) from error
        except OSError as error:
            raise _file_failure("write", target, error) from error
        finally:
            partial.unlink(missing_ok=True)
    _print_done(snapshot_id, f"downloaded to {target}", output, file=str(target))


def upload(file: Path, /, *, node: Node = Node(), output: Output = "table") -> None:
    """Upload the archive of a snapshot. Exit code 4 if the server has the snapshot.

    For example:

        decube snapshots upload backup.tar
    """
    try:
        with file.open("rb") as archive:
            snapshot_id = _id_in(archive, file)
            size = file.stat().st_size
            _refuse_present(node.client(), snapshot_id)
            with progress_bar("uploading", in_bytes=True) as draw:
                content = _with_progress(_pieces_of(archive), size, draw)
                path = f"{SNAPSHOT.path(snapshot_id)}/archive"
                _patient(node).upload(path, Upload(content, size, _MEDIA_TYPE))
    except OSError as error:
        raise _file_failure("read", file, error) from error
    _print_done(snapshot_id, "uploaded", output, file=str(file))


def _print_done(snapshot_id: str, verb: str, output: OutputFormat, **details: str) -> None:
    if output in ("json", "yaml"):
        print_object({"snapshot": snapshot_id, **details}, output)
    else:
        print_line(f"snapshot/{snapshot_id}" + (f" {verb}" if output == "table" else ""))


def _cause(
    broken: Unavailable, client: RestClient, snapshot_id: str, before: dict[str, Any]
) -> DecubeError:
    """Ask the server why a download ended early: it cannot report that within the download.

    An error that the server knew `before` is not the cause.
    """
    try:
        status = _status(client, snapshot_id)
    except NotFound as gone:
        return gone
    except DecubeError:
        return broken
    is_new = status.get("failed_at") != before.get("failed_at")
    if is_new and (code := status.get("error_code")) in (Damaged.code, NotFound.code):
        return error_from_code(code, "; ".join(status["errors"]))
    hint = f"try again; `decube snapshots verify {snapshot_id}` checks the snapshot for damage"
    broken.details = {**broken.details, "hint": hint}
    return broken


def _status(client: RestClient, snapshot_id: str) -> dict[str, Any]:
    status: dict[str, Any] = client.call("GET", f"{SNAPSHOT.path(snapshot_id)}/status")
    return status


def _private(file: Path) -> BinaryIO:
    """Open a file that only this user can read: a snapshot contains the whole store."""
    descriptor = os.open(file, os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC, 0o600)
    return os.fdopen(descriptor, "wb")


def _id_in(archive: BinaryIO, file: Path) -> str:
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


def _refuse_present(client: RestClient, snapshot_id: str) -> None:
    """Raise `AlreadyExists` before the upload instead of after it."""
    try:
        client.call("GET", SNAPSHOT.path(snapshot_id))
    except NotFound:
        return
    raise AlreadyExists(f"the server already has snapshot {snapshot_id}")


def _pieces_of(archive: BinaryIO) -> Iterator[bytes]:
    while piece := archive.read(_PIECE_BYTES):
        yield piece


def _with_progress(pieces: Iterator[bytes], size: int | None, draw: Report) -> Iterator[bytes]:
    done = 0
    for piece in pieces:
        yield piece
        done += len(piece)
        draw(done, size)


def _patient(node: Node) -> RestClient:
    return node.client(max(node.timeout.seconds, _STALL_S))


def _file_failure(action: str, file: Path, error: OSError) -> DecubeError:
    import errno

    reason = system_reason(error)
    kinds: dict[int | None, Callable[[str], DecubeError]] = {
        errno.EACCES: Denied,
        errno.ENOSPC: Exhausted,
        errno.EDQUOT: Exhausted,
    }
    return kinds.get(error.errno, Invalid)(f"cannot {action} {file}: {reason}")
