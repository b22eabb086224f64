"""The etcd binaries installed on this machine, and the one that its member uses.

Several versions can be installed side by side. The member uses the default binary until an upgrade
selects another. That choice is persisted, and lapses when the configured default changes.
"""

from __future__ import annotations

import asyncio
import glob
import re
from pathlib import Path
from typing import TYPE_CHECKING, Final, Self

import structlog

from decube.etcd_clusters.machine.state_file import ManagerStateFile, SelectedBinary
from decube.etcd_clusters.process.binary import EtcdBinary, Version, find_binary
from decube.kit.errors import Conflict, DecubeError, NotFound
from decube.kit.files import file_signature
from decube.kit.presence import directory_exists, file_exists
from decube.kit.text import expand_home

if TYPE_CHECKING:
    from collections.abc import Sequence


# In a directory: `etcd`, `etcd-3.7` and `v3.7/etcd`, but not `etcdctl`.
_NAMES: Final = re.compile(r"etcd([-_.]?v?\d[\w.-]*)?")
_BINARIES_MAX: Final = 50
_log = structlog.get_logger("decube.cluster")


class EtcdBinaries:
    """The `installed` etcd binaries, newest first, and the `current` one."""

    def __init__(
        self,
        default: Path | None,
        search_paths: Sequence[str],
        state_file: ManagerStateFile | None = None,
    ) -> None:
        self._configured = default
        self._search_paths = search_paths
        self._state_file = state_file
        self._cache: dict[Path, tuple[tuple[int, ...], EtcdBinary | None]] = {}
        self._default: EtcdBinary
        self.installed: tuple[EtcdBinary, ...] = ()
        self.current: EtcdBinary

    @classmethod
    async def find(
        cls,
        default: Path | None,
        search_paths: Sequence[str],
        state_file: ManagerStateFile | None = None,
    ) -> Self:
        """Scan this machine for etcd binaries, and raise an error if there is none."""
        binaries = cls(default, search_paths, state_file)
        await binaries.rescan()
        return binaries

    @property
    def versions(self) -> tuple[str, ...]:
        """The installed versions, newest first."""
        return tuple(dict.fromkeys(str(binary.version) for binary in self.installed))

    async def rescan(self) -> None:
        """Scan for etcd binaries again, since they can change while the manager runs."""
        paths = await asyncio.to_thread(_candidate_binary_paths, self._search_paths)
        others = [binary for path in paths if (binary := await self._read_binary(path)) is not None]
        try:
            self._default = await self._find_default_binary()
        except NotFound:
            if not others:
                raise
            self._default = max(others, key=_version_sort_key)
        by_path = {binary.path: binary for binary in (*others, self._default)}
        self.installed = tuple(sorted(by_path.values(), key=_version_sort_key, reverse=True))
        chosen = self._state_file.current.program if self._state_file is not None else None
        self.current = self._default
        if chosen is not None and chosen.instead_of == str(self._default.path):
            self.current = by_path.get(Path(chosen.path), self._default)

    def select(self, binary: EtcdBinary) -> None:
        """Select the binary for etcd's next start."""
        chosen = SelectedBinary(path=str(binary.path), instead_of=str(self._default.path))
        if self._state_file is not None:
            self._state_file.update(program=None if binary == self._default else chosen)
        self.current = binary

    def select_for_data(self, data_version: Version) -> None:
        """Select a binary that can read data of an etcd version, if the current one is too old.

        Raises `Conflict` if none is installed.
        """
        if (binary := self.find_for_data(data_version)) != self.current:
            self.select(binary)

    def find_for_data(self, data_version: Version) -> EtcdBinary:
        """Return the binary that `select_for_data` would select. Raises `Conflict`."""
        if self.current.version.minor_line >= data_version.minor_line:
            return self.current
        compatible = [
            binary
            for binary in self.installed
            if binary.version.minor_line == data_version.minor_line
        ]
        if not compatible:
            installed = ", ".join(self.versions)
            raise Conflict(
                f"the data is of etcd {data_version.line}, and this machine has {installed}: "
                f"install etcd {data_version.line}"
            )
        return compatible[0]

    async def _find_default_binary(self) -> EtcdBinary:
        """Return the configured etcd binary, or else the first in PATH."""
        previous = getattr(self, "_default", None)
        if previous is not None and (reread := await self._read_binary(previous.path)) is not None:
            return reread
        return await find_binary(self._configured)

    async def _read_binary(self, path: Path) -> EtcdBinary | None:
        """Return the etcd binary at a path, None if it is not one. Cached until it changes."""
        identity = await asyncio.to_thread(file_signature, path)
        if identity is None:
            return None
        cached = self._cache.get(path)
        if cached is None or cached[0] != identity:
            binary = None
            try:
                binary = await find_binary(path)
            except DecubeError as error:
                _log.warning("not a usable etcd", path=str(path), error=error.message)
            cached = self._cache[path] = (identity, binary)
        return cached[1]


def _candidate_binary_paths(search_paths: Sequence[str]) -> list[Path]:
    """Return the candidates for etcd binaries in some directories and glob patterns."""
    candidates: set[Path] = set()
    for pattern in search_paths:
        path = expand_home(Path(pattern))
        if directory_exists(path):
            files = (*path.iterdir(), *path.glob("*/etcd"))
            candidates.update(file for file in files if _NAMES.fullmatch(file.name))
        else:
            candidates.update(map(Path, glob.iglob(str(path))))  # noqa: PTH207 - an absolute pattern
    return sorted(file for file in candidates if file_exists(file))[:_BINARIES_MAX]


def _version_sort_key(binary: EtcdBinary) -> tuple[object, str]:
    return binary.version, str(binary.path)
