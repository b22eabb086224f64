"""Finds what a volume has that its copy lacks. All methods block, and raise `OSError`.

Unlike the sender of a move, it yields nothing for an unchanged directory or link, so an idle volume
has an empty pass. It can also begin with a copy that exists, from that copy's `CopyManifest`.
"""

from __future__ import annotations

import os
import stat
from contextlib import closing
from typing import TYPE_CHECKING, override

import msgspec

from decube.agent.backups.settling import NOTHING_SETTLED, settle
from decube.agent.backups.tree_changes import Enter, Leave, path_of, read_attributes
from decube.agent.backups.tree_walker import SentFile, TreeWalker
from decube.agent.replicas.blocks import BlockComparer
from decube.agent.replicas.clones import Clones

if TYPE_CHECKING:
    from collections.abc import Callable, Generator, Iterator

    from decube.agent.backups.settling import Horizon
    from decube.agent.backups.tree_changes import Change
    from decube.agent.backups.tree_survey import TreePath
    from decube.agent.backups.tree_walker import SentDirectory

    Changes = Iterator[Change | None]
    _Proof = tuple[int, int, TreePath]


class CopyManifest(msgspec.Struct, array_like=True):
    """A directory of a copy: the digests of its files, its directories, and its other names."""

    files: dict[bytes, bytes] = {}
    directories: dict[bytes, CopyManifest] = {}
    others: list[bytes] = []


def describe(top: int, key: bytes, check: Callable[[], None]) -> CopyManifest:
    """Read a whole copy. `check` raises to stop that."""
    finder = ChangeFinder(key, CopyManifest())
    with closing(finder):
        for _ in finder.changes(top, NOTHING_SETTLED):
            check()
    return finder.manifest()


class ChangeFinder(TreeWalker):
    """The source of one volume. After a pass that has not reached its end, it is useless."""

    def __init__(self, key: bytes, manifest: CopyManifest) -> None:
        super().__init__()
        self._sent = _from_manifest(manifest)
        self._blocks = BlockComparer(key)
        self._proofs: dict[TreePath, _Proof] = {}
        """The settled directories and links, as the copy has them."""
        self._old_proofs = self._proofs
        self._top, self._horizon, self._skips_busy = -1, NOTHING_SETTLED, False
        self._clones = Clones()
        self.defer: Callable[[Changes], None] | None = None
        """During a pause, it gets changes that belong at this point, and can be found later."""
        self._clone: int | None = None

    def manifest(self) -> CopyManifest:
        """Return what the copy has after the passes so far."""
        return _to_manifest(self._sent)

    def changes(
        self, top: int, horizon: Horizon, *, skips_busy: bool = False
    ) -> Generator[Change | None]:
        """Yield one pass, and None for work that has found no change."""
        self._top, self._horizon, self._skips_busy = top, horizon, skips_busy
        self._clones.begin_pass(top, self._has_file)
        self._old_proofs, self._proofs = self._proofs, {}
        if self._is_unchanged(os.fstat(top), (), ()):
            yield from _unless_empty(None, self._walk(top))
        else:
            yield from self._walk(top)

    def close(self) -> None:
        """Close its open files, which keep the volume mounted. Further passes can follow."""
        self._clones.close()

    @override
    def _entry(self, entry: int, sent: SentDirectory, path: TreePath) -> Changes:
        name, status = path[-1], os.fstat(entry)
        first = self._first_names.get((status.st_dev, status.st_ino), path)
        changes = super()._entry(entry, sent, path)
        if stat.S_ISREG(status.st_mode) and first == path:
            # A file that was replaced, as by a restore, often has most blocks of the old one.
            if isinstance(before := sent.get(name), SentFile) and before.inode != status.st_ino:
                sent[name] = SentFile(status.st_ino, None, before.digests)
            yield from changes
            if (clone := self._clone) is not None:
                self._clone, leave = None, Leave(read_attributes(entry), os.fstat(clone).st_size)
                if self.defer:
                    self.defer(self._read_clone(clone, sent, path, leave))
                else:
                    yield from self._read_clone(clone, sent, path, leave)
        elif not self._is_unchanged(status, path, first) or name not in sent:
            yield from changes
        elif stat.S_ISDIR(status.st_mode):
            yield from _unless_empty(next(changes), changes)
        else:
            self._first_names.setdefault((status.st_dev, status.st_ino), path)
            yield None

    @override
    def _file(
        self, entry: int, status: os.stat_result, before: SentFile
    ) -> Generator[Change | None, None, SentFile]:
        is_proof, size, digests = self._horizon.is_settled(status), None, before.digests
        if is_proof or not self._skips_busy:
            with open(path_of(entry), "rb", buffering=0) as file:  # noqa: PTH123 - a descriptor
                if is_proof:
                    settle(file.fileno(), status)
                self._clone = self._clones.create(self._top, file.fileno(), status.st_size)
                if self._clone is None:
                    size = status.st_size
                    digests = yield from self._blocks.compare(file.fileno(), size, digests)
        yield Leave(read_attributes(entry), size)
        return SentFile(status.st_ino, status.st_ctime_ns if is_proof else None, digests)

    def _read_clone(self, clone: int, sent: SentDirectory, path: TreePath, leave: Leave) -> Changes:
        if isinstance(before := sent[path[-1]], SentFile):
            yield Enter(path[-1], is_directory=False)
            changed = self._clones.find_changes(path, clone, before.digests)
            size = leave.size or 0
            digests = yield from self._blocks.compare(clone, size, before.digests, changed)
            sent[path[-1]] = before._replace(digests=digests)
            self._clones.keep(path, clone, digests)
            yield leave

    def _has_file(self, path: TreePath) -> bool:
        entry: SentFile | SentDirectory | None = self._sent
        for name in path:
            entry = entry.get(name) if isinstance(entry, dict) else None
        return isinstance(entry, SentFile)

    def _is_unchanged(self, status: os.stat_result, path: TreePath, first: TreePath) -> bool:
        proof = status.st_ino, status.st_ctime_ns, first
        is_unchanged = self._old_proofs.get(path) == proof
        if is_unchanged or self._horizon.is_settled(status):
            self._proofs[path] = proof
        return is_unchanged


def _unless_empty(enter: Change | None, changes: Changes) -> Changes:
    """Yield `enter` and the changes of a directory, unless they only leave it again."""
    is_empty = True
    for change in changes:
        if is_empty and isinstance(change, Leave):
            continue
        if is_empty and change is not None:
            is_empty = False
            yield enter
        yield change


def _to_manifest(sent: SentDirectory) -> CopyManifest:
    manifest = CopyManifest()
    for name, entry in sent.items():
        if isinstance(entry, SentFile):
            manifest.files[name] = entry.digests
        elif entry is None:
            manifest.others.append(name)
        else:
            manifest.directories[name] = _to_manifest(entry)
    return manifest


def _from_manifest(manifest: CopyManifest) -> SentDirectory:
    sent: SentDirectory = dict.fromkeys(manifest.others)
    sent |= {name: SentFile(0, None, digests) for name, digests in manifest.files.items()}
    sent |= {name: _from_manifest(below) for name, below in manifest.directories.items()}
    return sent
