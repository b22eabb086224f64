"""A directory of a file system as the location.

An object is a file. It is written under another name, synced and renamed, and then its directory is
synced, so a key exists only when its content is durable. Data is synced in small steps: a sync of a
whole chunk would delay the store's own syncs on the same disk.

Only this user can read the files, because a snapshot contains all data of the store. The exception
is a directory that its owner has opened to a group (`chmod 2770`): servers with different user ids
share it through that group.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import functools
import os
import shlex
import stat
from contextlib import ExitStack, asynccontextmanager
from datetime import UTC, datetime
from itertools import takewhile
from pathlib import Path
from typing import TYPE_CHECKING, BinaryIO, Final

from decube.archives.location.protocol import StoredObject
from decube.kit.errors import (
    NO_SPACE_ERRNOS,
    NOT_PERMITTED_ERRNOS,
    DecubeError,
    Denied,
    Exhausted,
    NotFound,
    Unavailable,
    system_reason,
)
from decube.kit.files import sync_directory
from decube.kit.ids import RandomIds
from decube.kit.presence import directory_exists, path_exists

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable, Sequence

    from decube.kit.ids import Ids


PARTIAL: Final = ".partial-"
SYNC_BYTES: Final = 8 << 20
RANGE_BYTES: Final = 2 << 20
SMALL_BYTES_MAX: Final = 64 << 10
"""Up to this size, switching to a thread and back for each step would take longer than the step."""
SHARED_GID: Final = 61101
"""The group that messages suggest. Neither Debian nor systemd assigns this number."""

_PRIVATE_DIRECTORY: Final = 0o700
_PRIVATE_FILE: Final = 0o600
_SHARED_DIRECTORY: Final = stat.S_ISGID | 0o770
_SHARED_FILE: Final = 0o640
_NO_DIRECTORY_SYNC: Final = (errno.EINVAL, errno.EBADF)
_RANDOM_IDS: Final = RandomIds()


class DirectoryLocation:
    """A `Location` in a directory.

    The first write creates it, unless it `must_exist`: a missing one can be a disk that is not
    mounted.
    """

    def __init__(self, root: Path, ids: Ids = _RANDOM_IDS, *, must_exist: bool = False) -> None:
        self._root = root
        self._ids = ids
        self._must_exist = must_exist

    @property
    def url(self) -> str:
        """The path of the directory."""
        return str(self._root)

    @property
    def range_bytes(self) -> int:
        """A read size that stays in the CPU cache until it is hashed and decoded."""
        return RANGE_BYTES

    @property
    def files(self) -> DirectoryLocation:
        """This location itself, because its objects are local files; see `LocalFiles`."""
        return self

    def path(self, key: str) -> Path:
        """Return the path of a file; see `LocalFiles.path`."""
        return self._root / key

    async def read(self, key: str, offset: int, length: int) -> bytes:
        """Read a part of a file; see `Location.read`."""
        return await self._run_in_thread(
            "read", key, lambda path: _read_file_range(path, offset, length)
        )

    async def find(self, key: str) -> StoredObject:
        """Return the status of a file; see `Location.find`."""
        return await self._run_in_thread(
            "read", key, lambda path: _stat_stored_object(self._root, path)
        )

    async def write(self, key: str, pieces: AsyncIterator[bytes]) -> None:
        """Write a file; see `Location.write`."""
        head = b""
        while len(head) <= SMALL_BYTES_MAX:
            if (piece := await anext(pieces, None)) is None:
                await self._run_in_thread("write", key, functools.partial(self._write_whole, head))
                return
            head += piece
        async with self._open_for_atomic_write(key) as (_, file):
            await self._write_and_sync_pieces(key, file, _prepended(head, pieces))

    async def fill(self, key: str, fill: Callable[[Path], Awaitable[None]]) -> None:
        """Create a file atomically, with content from a callback; see `LocalFiles.fill`."""
        async with self._open_for_atomic_write(key) as (partial, _):
            try:
                await fill(partial)
            except OSError as error:
                raise translate_os_error("write", partial, error) from error

    async def list_folders(self, prefix: str) -> Sequence[str]:
        """List the directories below a prefix; see `Location.list_folders`."""
        return await self._run_in_thread("list", prefix, _list_subdirectories)

    async def list_objects(self, prefix: str) -> Sequence[StoredObject]:
        """List the files below a prefix; see `Location.list_objects`."""
        return await self._run_in_thread(
            "list", prefix, lambda path: _list_stored_objects(self._root, path)
        )

    async def delete(self, keys: Sequence[str]) -> None:
        """Delete files, and their directory when it is empty; see `Location.delete`."""
        for key in keys:
            await self._run_in_thread("delete", key, _delete_file)

    def _write_whole(self, content: bytes, path: Path) -> None:
        """Write a file atomically and durably. Blocks."""
        partial, created = self._partial_path(path), self._create_folders(path)
        try:
            with self._create_empty_file(partial) as file:
                file.write(content)
                _flush_and_fsync(file)
            _rename_durably(partial, path)
        except OSError:
            with contextlib.suppress(OSError):
                partial.unlink(missing_ok=True)
            raise
        finally:
            # These come last, because the file's sync has usually done their work.
            for folder in created:
                _sync_directory(folder.parent)

    def _partial_path(self, path: Path) -> Path:
        return path.with_name(f"{path.name}{PARTIAL}{self._ids.request_id()}")

    @asynccontextmanager
    async def _open_for_atomic_write(self, key: str) -> AsyncIterator[tuple[Path, BinaryIO]]:
        """Yield a temporary file that is synced and renamed after the block, or else removed."""
        partial = self._partial_path(self._root / key)
        try:
            with ExitStack() as opened:
                file = await self._run_in_thread(
                    "write", key, lambda path: self._create_file(path, partial, opened)
                )
                yield partial, file
                await self._run_in_thread("write", key, lambda _: _flush_and_fsync(file))
            await self._run_in_thread("write", key, lambda path: _rename_durably(partial, path))
        except BaseException:
            with contextlib.suppress(OSError):
                partial.unlink(missing_ok=True)
            raise

    def _create_file(self, path: Path, partial: Path, opened: ExitStack) -> BinaryIO:
        """Open a new file, and create its missing directories durably; `opened` closes it."""
        for folder in self._create_folders(path):
            _sync_directory(folder.parent)
        return opened.enter_context(self._create_empty_file(partial))

    def _create_empty_file(self, path: Path) -> BinaryIO:
        flags = os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC
        file = os.fdopen(os.open(path, flags, _PRIVATE_FILE), "wb")
        self._open_to_group(path, _SHARED_FILE)
        return file

    def _open_to_group(self, path: Path, mode: int) -> None:
        """Set the mode of a new entry of a shared directory, whatever the umask is."""
        # Some file servers have fixed modes. `decube doctor` finds an entry that stays private.
        with contextlib.suppress(OSError):
            if shared_group_of(self._root) is not None:
                path.chmod(mode)

    def _create_folders(self, path: Path) -> list[Path]:
        """Create the missing directories above a file, and return them. Syncs nothing."""
        missing = list(takewhile(lambda folder: not path_exists(folder), path.parents))
        if self._must_exist:
            missing = [folder for folder in missing if self._root in folder.parents]
        for folder in reversed(missing):
            try:
                folder.mkdir(mode=_PRIVATE_DIRECTORY, exist_ok=True)
            except OSError as error:
                raise translate_os_error("create the directory", folder, error) from error
            self._open_to_group(folder, _SHARED_DIRECTORY)
        return missing

    async def _write_and_sync_pieces(
        self, key: str, file: BinaryIO, pieces: AsyncIterator[bytes]
    ) -> None:
        """Write a stream to a file, and fsync earlier data in the background."""
        unsynced = 0
        syncing: asyncio.Future[None] | None = None
        try:
            async for piece in pieces:
                await self._run_in_thread(
                    "write", key, functools.partial(_write_piece, file, piece)
                )
                unsynced += len(piece)
                if unsynced >= SYNC_BYTES:
                    if syncing is not None:
                        await syncing
                    syncing = asyncio.ensure_future(
                        self._run_in_thread("write", key, lambda _: os.fdatasync(file.fileno()))
                    )
                    unsynced = 0
            if syncing is not None:
                await syncing
        finally:
            if syncing is not None:
                await asyncio.gather(syncing, return_exceptions=True)

    async def _run_in_thread[Result](
        self, verb: str, key: str, act: Callable[[Path], Result]
    ) -> Result:
        """Run `act` on a path in a thread, which a cancellation waits for. Translates errors."""
        path = self._root / key
        task = asyncio.ensure_future(asyncio.to_thread(act, path))
        try:
            return await asyncio.shield(task)
        except asyncio.CancelledError:
            await asyncio.gather(task, return_exceptions=True)
            raise
        except OSError as error:
            raise translate_os_error(verb, path, error) from error


async def _prepended(head: bytes, pieces: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
    yield head
    async for piece in pieces:
        yield piece


def shared_group_of(directory: Path) -> int | None:
    """Return the id of the group to which a directory is open, or None. Raises `OSError`."""
    status = directory.stat()
    return status.st_gid if status.st_mode & _SHARED_DIRECTORY == _SHARED_DIRECTORY else None


def sharing_remedy(directory: str) -> str:
    """Return how to let servers with different user ids share a directory."""
    path = shlex.quote(directory)
    return (
        f"open it to a group that all servers' users are in: `chgrp -R {SHARED_GID} {path} && "
        f"chmod -R g+rwX {path} && find {path} -type d -exec chmod g+s {{}} +`; then run "
        "`decube install` on each installed server, which joins that group"
    )


def _read_file_range(path: Path, offset: int, length: int) -> bytes:
    with path.open("rb", buffering=0) as file:
        parts = []
        while length and (part := os.pread(file.fileno(), length, offset)):
            parts.append(part)
            offset += len(part)
            length -= len(part)
    return b"".join(parts)


def _write_piece(file: BinaryIO, piece: bytes, _path: Path) -> None:
    file.write(piece)


def _flush_and_fsync(file: BinaryIO) -> None:
    file.flush()
    os.fsync(file.fileno())


def _rename_durably(partial: Path, path: Path) -> None:
    partial.rename(path)
    _sync_directory(path.parent)


def _sync_directory(folder: Path) -> None:
    try:
        sync_directory(folder)
    except OSError as error:
        # Some file servers, such as SMB, sync only files. PostgreSQL accepts that, too.
        if error.errno not in _NO_DIRECTORY_SYNC:
            raise


def _list_subdirectories(path: Path) -> list[str]:
    try:
        return [entry.name for entry in path.iterdir() if directory_exists(entry)]
    except FileNotFoundError:
        return []


def _list_stored_objects(root: Path, path: Path) -> list[StoredObject]:
    def on_error(error: OSError) -> None:
        # Folders below can be another user's, but a forbidden prefix must not look empty.
        if isinstance(error, PermissionError) and error.filename == str(path):
            raise error

    objects = []
    for folder, _, names in os.walk(path, onerror=on_error):
        for name in names:
            file = Path(folder) / name
            # A file can disappear during the listing.
            with contextlib.suppress(FileNotFoundError):
                objects.append(_stat_stored_object(root, file))
    return objects


def _stat_stored_object(root: Path, file: Path) -> StoredObject:
    status = file.stat()
    modified = datetime.fromtimestamp(status.st_mtime, UTC)
    return StoredObject(file.relative_to(root).as_posix(), status.st_size, modified)


def _delete_file(path: Path) -> None:
    path.unlink(missing_ok=True)
    # This fails until the last file is deleted.
    with contextlib.suppress(OSError):
        path.parent.rmdir()


def translate_os_error(verb: str, path: Path, error: OSError) -> DecubeError:
    """Translate an `OSError` to a `DecubeError`. Only reads report `NotFound`."""
    reason = system_reason(error)
    text = f"cannot {verb} {path}: {reason}"
    if verb == "read" and error.errno in (errno.ENOENT, errno.ENOTDIR):
        return NotFound(f"{path} does not exist")
    if error.errno in NO_SPACE_ERRNOS:
        return Exhausted(text, reason="no_room", hint="free some space, or set another location")
    if error.errno in NOT_PERMITTED_ERRNOS:
        if verb in ("read", "list"):
            return Denied(text, hint="allow this user to read it")
        return Denied(text, hint="allow this user to write there, or set another location")
    return Unavailable(text)
