"""Copies the two restic repositories of a namespace, while backups and prunes may change them.

restic's files never change, and are named by their hash. So a copy needs only the files that it
lacks, and the node checks each of them. They are listed in the reverse of the order in which a
backup writes them, and copied in that order: whatever a manifest needs is there before it.

This never deletes a manifest, or what one needs: only the deletion of a backup does.
"""

from __future__ import annotations

import hashlib
import re
from contextlib import suppress
from typing import TYPE_CHECKING, Final, NamedTuple, Protocol

from decube.backups.copies.holder import RemoteCopy
from decube.backups.repositories import FOLDER, Content, repository_folder
from decube.kit.errors import Corrupt, NotFound
from decube.kit.ids import RandomIds

if TYPE_CHECKING:
    from collections.abc import Collection

    from decube.backups.copies.holder import Files

_CONTENTS: Final[tuple[Content, ...]] = ("volumes", "objects")
_KINDS: Final = ("keys", "data", "index", "snapshots")
_FILE: Final = re.compile(r"(?:keys|index|snapshots|data/[0-9a-f]{2})/[0-9a-f]{64}")
_CONFIG_BYTES_MAX: Final = 4096


class Inspector(Protocol):
    """Looks into repositories. Its methods raise `DecubeError`."""

    async def check(self, files: Files, folder: str) -> None:
        """Raise unless a repository has all that its snapshots need."""
        ...

    async def are_needed(self, files: Files, folder: str, keys: Collection[str]) -> bool:
        """Return whether a backup may need one of these snapshots of volumes."""
        ...

    def is_due(self, sha256: str) -> bool:
        """Return whether the copy of a file should be read back now."""
        ...


class _Listing(NamedTuple):
    """A repository's `config`, b"" without one, and the sizes of its files by kind and key."""

    folder: str
    config: bytes
    files: dict[str, dict[str, int]]


async def copy_repositories(
    source: Files, target: RemoteCopy, namespace: str, inspector: Inspector | None
) -> None:
    """Add what the target lacks. Raises `DecubeError`.

    With an `inspector`, the source is the server's own, and the copy follows its prunes.
    """
    originals = await _list_both(source, namespace)
    if not any(original.files["snapshots"] for original in originals):
        return
    copies = await _list_both(target, namespace)
    pairs = list(zip(originals, copies, strict=True))
    if any(new.config and old.config and new.config != old.config for new, old in pairs):
        # The server has lost its repositories, and begun new ones with other keys.
        if inspector is None:
            suffix = hashlib.sha256(originals[-1].config).hexdigest()[:8]
            target = RemoteCopy(target.holder, f"{target.origin}.{suffix}")
        else:
            older = f"{target.origin}.{RandomIds().uid()[-8:]}"
            await target.set_aside(f"{FOLDER}/{namespace}", older)
        pairs = list(zip(originals, await _list_both(target, namespace), strict=True))
    if size_bytes := sum(sum(_missing(*pair).values()) for pair in pairs):
        await target.require_room(f"the copy of the backups of {namespace}", size_bytes)
    for original, copy in pairs:
        await _add_files(source, target, original, copy)
    if inspector is None:
        return
    has_lost_manifests = bool(_surplus(*pairs[-1], "snapshots"))
    for original, copy in pairs:
        await _repair(source, target, original, inspector)
        if not has_lost_manifests:
            await _follow_prune(source, target, original, copy, inspector)


async def list_manifests(files: Files, namespace: str) -> set[str]:
    """Return the ids of the manifests of a namespace's backups. Raises `DecubeError`."""
    folder = repository_folder(namespace, "objects")
    return {key.rpartition("/")[2] for key in await _list_kind(files, folder, "snapshots")}


async def _add_files(source: Files, target: RemoteCopy, original: _Listing, copy: _Listing) -> None:
    if not original.config:
        if original.files["snapshots"]:
            raise Corrupt(f"{original.folder} has lost its file config")
        return
    if not copy.config:
        digest = hashlib.sha256(original.config).hexdigest()
        await target.write(f"{original.folder}/config", original.config, digest)
    for key, size_bytes in _missing(original, copy).items():
        await target.fetch(source, key, size_bytes, key.rpartition("/")[2])


async def _repair(
    source: Files, target: RemoteCopy, original: _Listing, inspector: Inspector
) -> None:
    """Replace the files that have changed on the node's disk, among those whose turn it is."""
    for files in original.files.values():
        for key, size_bytes in files.items():
            sha256 = key.rpartition("/")[2]
            if inspector.is_due(sha256) and await target.digest(key) != sha256:
                await target.fetch(source, key, size_bytes, sha256)


async def _follow_prune(
    source: Files, target: RemoteCopy, original: _Listing, copy: _Listing, inspector: Inspector
) -> None:
    """Delete the files that the source has pruned.

    A pruned file looks like a lost one. So restic must confirm that the files which remain, and
    which the copy has by now, are enough for all snapshots.
    """
    # A node that was off has missed the deletion of failed backups, which have no manifest.
    snapshots = _surplus(original, copy, "snapshots")
    if snapshots and await inspector.are_needed(target, copy.folder, snapshots):
        return
    unneeded = [*snapshots, *_surplus(original, copy, "index"), *_surplus(original, copy, "data")]
    if unneeded:
        await inspector.check(source, original.folder)
        if await _list(source, original.folder) == original:
            await target.delete(unneeded)


def _missing(original: _Listing, copy: _Listing) -> dict[str, int]:
    """Return the files that the copy lacks, or has with another size."""
    return {
        key: size_bytes
        for kind in _KINDS
        for key, size_bytes in original.files[kind].items()
        if copy.files[kind].get(key) != size_bytes
    }


def _surplus(original: _Listing, copy: _Listing, kind: str) -> set[str]:
    return copy.files[kind].keys() - original.files[kind].keys()


async def _list_both(files: Files, namespace: str) -> list[_Listing]:
    listings = [await _list(files, repository_folder(namespace, c)) for c in reversed(_CONTENTS)]
    return listings[::-1]


async def _list(files: Files, folder: str) -> _Listing:
    by_kind = {kind: await _list_kind(files, folder, kind) for kind in reversed(_KINDS)}
    config = b""
    with suppress(NotFound):
        config = await files.read(f"{folder}/config", 0, _CONFIG_BYTES_MAX)
    return _Listing(folder, config, by_kind)


async def _list_kind(files: Files, folder: str, kind: str) -> dict[str, int]:
    return {
        file.key: file.size_bytes
        for file in await files.list_objects(f"{folder}/{kind}")
        if _FILE.fullmatch(file.key.removeprefix(f"{folder}/"))
    }
