"""Brings a new version of a project's files into a volume, and keeps what its pods have written.

The volume's record has what each source has put there last. Only a file that differs from that is
looked at:

    the source has     the volume has               result
    a new version      an earlier one, or nothing   replaced
    a new version      a pod's version              kept; configuration is saved, and replaced
    the file no more   its last version             deleted; a checkout's file is saved first
    the file no more   a pod's version              kept

A file that is too large to be a version of a source is a pod's. It is kept, and never read.

The record is written last, so that a merge that was interrupted is repeated. Pods can change the
volume at any moment, so no link in it is followed. All functions block, and raise `OSError`.
"""

from __future__ import annotations

import errno
import hashlib
import io
import os
import shutil
import stat
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path, PurePosixPath
from typing import TYPE_CHECKING, BinaryIO, Final, NamedTuple

import msgspec

from decube.agent.volumes.sub_paths import open_or_create_without_symlinks
from decube.kit.process.libc import LIBC, check_libc_result

if TYPE_CHECKING:
    from collections.abc import Callable, Generator, Iterable, Iterator

REPLACED: Final = "replaced"
"""The directory of a volume with the configuration that pods had changed, and removed files."""
_RECORD, _PARTIAL = "record.json", "partial"
_RECORD_BYTES_MAX: Final = 128 << 20
_DEPTH_MAX: Final = 200
_CONFIGURATION_BYTES_MAX: Final = 4 << 20
"""Up to this size, a pod's version of a file can be saved and replaced."""
_DIRECTORY, _LINK, _SPECIAL = "directory", "link to ", "special"
_EMPTY: Final = hashlib.sha256().hexdigest()[:32]
_SAFELY: Final = os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC


class Item(NamedTuple):
    """A file, directory or link of a source, by its path in the volume."""

    path: PurePosixPath
    mode: int
    fingerprint: str = _DIRECTORY
    open: Callable[[], BinaryIO] | None = None
    is_configuration: bool = False
    may_be_mounted: bool = False
    """A mount of one file would stay with the old file after a rename."""
    owner: tuple[int, int] | None = None
    """The user to whom an image has given it, as for a server that drops its privileges."""
    size_bytes: int = 0


class Conflicts(NamedTuple):
    """The paths that both the source and a pod have changed."""

    kept: list[PurePosixPath]
    replaced: list[PurePosixPath]


class _Delivery(msgspec.Struct):
    """A source's version, and the fingerprint, mode and owner of each of its items."""

    version: str = ""
    items: dict[str, tuple[str, int, int, int]] = {}
    is_of_a_checkout: bool = False
    """Another checkout can lack files that Git ignores, and that nobody else has."""
    size_bytes_max: int = _CONFIGURATION_BYTES_MAX
    """None of its files is larger."""


class _DeliveredVersions(NamedTuple):
    """The paths and fingerprints that any source has delivered, and the limit of their sizes."""

    versions: set[tuple[str, str]]
    size_bytes_max: int


def file_item(path: PurePosixPath, mode: int, content: bytes, *, is_configuration: bool) -> Item:
    """Return the item for a file of the project."""
    source = partial(io.BytesIO, content)
    digest, size = _digest(source(), len(content)), len(content)
    return Item(path, mode, digest, source, is_configuration, may_be_mounted=True, size_bytes=size)


def items_below(directory: Path, path: PurePosixPath) -> Generator[Item]:
    """Yield the items of a directory, for a path in the volume. Open each before the next.

    Its container may be running, and replace any of them by a link to the node's files.
    """
    descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        yield from _items_of(descriptor, path)
    finally:
        os.close(descriptor)


def _items_of(descriptor: int, path: PurePosixPath) -> Iterator[Item]:
    """Yield an open file, or a directory with all that is below it."""
    if len(path.parts) > _DEPTH_MAX:
        raise OSError(errno.ENAMETOOLONG, "the directories are nested too deeply", path.name)
    status = os.fstat(descriptor)
    item = Item(path, status.st_mode & 0o777, size_bytes=status.st_size)
    if status.st_uid:
        item = item._replace(owner=(status.st_uid, status.st_gid))
    if stat.S_ISREG(status.st_mode):
        with _from_start(descriptor) as stream:
            digest = _digest(stream, status.st_size)
        yield item._replace(fingerprint=digest, open=partial(_from_start, descriptor))
        return
    yield item
    for name in os.listdir(descriptor):
        kind = _kind(descriptor, name)
        if kind == stat.S_IFLNK:
            yield Item(path / name, 0, _LINK + os.readlink(name, dir_fd=descriptor))
        elif kind in (stat.S_IFREG, stat.S_IFDIR):
            with _file(descriptor, name, os.O_RDONLY) as child:
                yield from _items_of(child, path / name)


def _from_start(descriptor: int) -> BinaryIO:
    os.lseek(descriptor, 0, os.SEEK_SET)
    return io.FileIO(descriptor, closefd=False)


def ensure_file(volume: Path, path: PurePosixPath) -> None:
    """Create an empty file unless there is one: a mount of a missing path is a directory."""
    with _opened(volume, path.parent) as parent, suppress(FileExistsError):
        os.close(os.open(path.name, os.O_CREAT | os.O_EXCL | _SAFELY, 0o600, dir_fd=parent))


def has_version(volume: Path, source: str, version: str) -> bool:
    """Return whether this is the version of a source that a volume got last."""
    return _read_record(volume).get(source, _Delivery()).version == version


def merge(
    volume: Path, source: str, version: str, items: Iterable[Item], owner: tuple[int, int]
) -> Conflicts:
    """Bring a version of a source into a volume. `owner` is for the items that have none."""
    record, delivery = _read_record(volume), _Delivery(version)
    earlier = record.get(source, _Delivery())
    known = _DeliveredVersions(
        {(path, stamp[0]) for other in record.values() for path, stamp in other.items.items()},
        max(other.size_bytes_max for other in (earlier, *record.values())),
    )
    conflicts, changed = Conflicts([], []), set[str]()
    for item in items:
        own, key = item.owner or owner, _key(item.path)
        stamp = delivery.items[key] = (_key(item.fingerprint), item.mode, *own)
        delivery.is_of_a_checkout |= item.may_be_mounted
        delivery.size_bytes_max = max(delivery.size_bytes_max, item.size_bytes)
        if earlier.items.get(key) != stamp:
            try:
                if _merge_item(volume, item, known, own, conflicts):
                    changed.add(key)
            except OSError as error:
                if error.errno not in (errno.ELOOP, errno.ENOTDIR, errno.ENOTEMPTY):
                    raise
                conflicts.kept.append(item.path)  # A pod has put something else in its way.
    for key in sorted(earlier.items.keys() - delivery.items.keys(), reverse=True):
        if _remove_if_unchanged(volume, key, earlier):
            changed.add(key)
    for other in record.values():
        _mark_displaced(other, delivery, changed)
    _write_record(volume, record | {source: delivery})
    return conflicts


def _mark_displaced(other: _Delivery, delivery: _Delivery, changed: set[str]) -> None:
    """Let a source that shares changed files get its own versions back, as after a rollback."""
    for key in changed & other.items.keys():
        if key not in delivery.items or other.items[key][0] != delivery.items[key][0]:
            other.version = ""
            del other.items[key]


def _merge_item(
    volume: Path,
    item: Item,
    known: _DeliveredVersions,
    owner: tuple[int, int],
    conflicts: Conflicts,
) -> bool:
    """Return whether the volume has the item now."""
    key, name = _key(item.path), item.path.name
    with _opened(volume, item.path.parent) as parent:
        current = _fingerprint(parent, name, max(known.size_bytes_max, item.size_bytes))
        if current != item.fingerprint:
            if current is None or (key, _key(current)) not in known.versions:
                if (key, _key(item.fingerprint)) in known.versions:
                    return False  # A pod has changed or deleted it since it was delivered.
                if current not in (None, _EMPTY):
                    if not (item.is_configuration and _is_file(current)):
                        conflicts.kept.append(item.path)
                        return False
                    _save(volume, parent, item.path, current)
                    conflicts.replaced.append(item.path)
            _replace(volume, parent, item, current)
        if not item.fingerprint.startswith(_LINK):
            with _file(parent, name, os.O_RDONLY) as descriptor, suppress(PermissionError):
                # Another service, or the entrypoint, may have taken it. NFS can deny it to root.
                if os.fstat(descriptor).st_uid == 0:
                    os.fchown(descriptor, *owner)
                os.fchmod(descriptor, item.mode)
    return True


def _replace(volume: Path, parent: int, item: Item, current: str | None) -> None:
    name = item.path.name
    if item.open and item.may_be_mounted and _is_file(current):
        with _file(parent, name, os.O_WRONLY | os.O_TRUNC) as descriptor, item.open() as source:
            _copy(source, descriptor)
        return
    if current == _DIRECTORY:
        os.rmdir(name, dir_fd=parent)
    elif current is not None and item.open is None:
        os.unlink(name, dir_fd=parent)
    if item.open:
        with item.open() as source:
            _write(volume, parent, name, source)
    elif item.fingerprint == _DIRECTORY:
        os.mkdir(name, 0o700, dir_fd=parent)
    else:
        os.symlink(item.fingerprint.removeprefix(_LINK), name, dir_fd=parent)


def _save(volume: Path, parent: int, path: PurePosixPath, digest: str) -> None:
    with (
        _opened(volume, PurePosixPath(REPLACED, *path.parts[1:-1])) as directory,
        _file(parent, path.name, os.O_RDONLY) as descriptor,
        open(descriptor, "rb", closefd=False) as source,
    ):
        _write(volume, directory, name := f"{path.name[:200]}.{digest[:8]}", source)
        for written in (name, "."):
            with _file(directory, written, os.O_RDONLY) as saved:
                os.fsync(saved)


def _remove_if_unchanged(volume: Path, key: str, earlier: _Delivery) -> bool:
    path, fingerprint = PurePosixPath(_from_key(key)), earlier.items[key][0]
    if ".." in path.parts or path.is_absolute():  # A pod may have written the record.
        return False
    with suppress(OSError), _opened(volume, path.parent) as parent:
        if _key(_fingerprint(parent, path.name, earlier.size_bytes_max) or "") == fingerprint:
            if earlier.is_of_a_checkout and _is_file(fingerprint):
                _save(volume, parent, path, fingerprint)
            (os.rmdir if fingerprint == _DIRECTORY else os.unlink)(path.name, dir_fd=parent)
            return True
    return False


def _read_record(volume: Path) -> dict[str, _Delivery]:
    """Return the record. Without one, all files count as a pod's."""
    with _opened(volume, PurePosixPath()) as top:
        if _kind(top, _RECORD) != stat.S_IFREG:
            return {}
        with _file(top, _RECORD, os.O_RDONLY) as file, open(file, "rb", closefd=False) as stream:
            text = stream.read(min(os.fstat(file).st_size, _RECORD_BYTES_MAX))
    try:
        return msgspec.json.decode(text, type=dict[str, _Delivery])
    except msgspec.DecodeError:
        return {}


def _write_record(volume: Path, record: dict[str, _Delivery]) -> None:
    _sync(volume)
    with _opened(volume, PurePosixPath()) as top:
        _write(volume, top, _RECORD, io.BytesIO(msgspec.json.encode(record)))
    _sync(volume)


def _write(volume: Path, directory: int, name: str, source: BinaryIO) -> None:
    with _opened(volume, PurePosixPath()) as top:
        with suppress(FileNotFoundError):
            os.unlink(_PARTIAL, dir_fd=top)
        with _file(top, _PARTIAL, os.O_WRONLY | os.O_CREAT | os.O_EXCL) as descriptor:
            _copy(source, descriptor)
        os.rename(_PARTIAL, name, src_dir_fd=top, dst_dir_fd=directory)


def _copy(source: BinaryIO, descriptor: int) -> None:
    with open(descriptor, "wb", closefd=False) as target:
        shutil.copyfileobj(source, target)


def _sync(volume: Path) -> None:
    descriptor = os.open(volume, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        check_libc_result(LIBC.syncfs(descriptor), volume)
    finally:
        os.close(descriptor)


def _fingerprint(parent: int, name: str, size_bytes_max: int) -> str | None:
    match _kind(parent, name):
        case None:
            return None
        case stat.S_IFDIR:
            return _DIRECTORY
        case stat.S_IFLNK:
            return _LINK + os.readlink(name, dir_fd=parent)
        case stat.S_IFREG:
            with _file(parent, name, os.O_RDONLY) as file, open(file, "rb", closefd=False) as data:
                if (size_bytes := os.fstat(file).st_size) <= size_bytes_max:
                    return _digest(data, size_bytes)
    return _SPECIAL


def _kind(parent: int, name: str) -> int | None:
    try:
        return stat.S_IFMT(os.lstat(name, dir_fd=parent).st_mode)
    except FileNotFoundError:
        return None


def _is_file(fingerprint: str | None) -> bool:
    return fingerprint is not None and not fingerprint.startswith((_DIRECTORY, _LINK, _SPECIAL))


def _digest(stream: BinaryIO, size_bytes: int) -> str:
    """Stop after the chunk that exceeds the size, because a pod can enlarge the file meanwhile."""
    digest = hashlib.sha256()
    while size_bytes >= 0 and (chunk := stream.read(1 << 18)):
        digest.update(chunk)
        size_bytes -= len(chunk)
    return digest.hexdigest()[:32]


def _key(name: PurePosixPath | str) -> str:
    """Return a name as a text that JSON can hold, also if it is not in UTF-8."""
    return os.fsencode(name).decode("latin-1")


def _from_key(key: str) -> str:
    return os.fsdecode(key.encode("latin-1", "replace").replace(b"\0", b"?"))


@contextmanager
def _opened(volume: Path, directory: PurePosixPath) -> Iterator[int]:
    with open_or_create_without_symlinks(volume, Path(directory)) as descriptor:
        yield descriptor


@contextmanager
def _file(parent: int, name: str, flags: int) -> Iterator[int]:
    """Open a file or directory, but no device that a pod has put in its place."""
    handle = os.open(name, os.O_PATH | _SAFELY, dir_fd=parent) if not flags & os.O_CREAT else None
    try:
        if handle is None:
            descriptor = os.open(name, flags | _SAFELY, 0o600, dir_fd=parent)
        elif stat.S_IFMT(os.fstat(handle).st_mode) in (stat.S_IFREG, stat.S_IFDIR):
            descriptor = os.open(f"/proc/self/fd/{handle}", flags | os.O_CLOEXEC)
        else:
            raise OSError(errno.ELOOP, "it is neither a file nor a directory", name)
    finally:
        if handle is not None:
            os.close(handle)
    try:
        yield descriptor
    finally:
        os.close(descriptor)
