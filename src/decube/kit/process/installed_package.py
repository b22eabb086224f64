"""Notices that DeCube's package was replaced on disk while this process runs from it.

Such a process keeps the modules that it has imported, but its later imports and its helper
processes find another version, or nothing. It reports that, and never restarts by itself: that
would end the jobs of an executor, and stop all servers of a cluster at once.

An installed package is identified by the hashes in its `RECORD`, so installing the same wheel again
changes nothing. A copy without one is identified by two of its files. A checkout is not watched,
because its files are edited all the time.
"""

from __future__ import annotations

import functools
import sys
from pathlib import Path
from typing import TYPE_CHECKING, Final

import structlog

from decube.kit.clock import SystemClock
from decube.kit.errors import Unavailable

if TYPE_CHECKING:
    from collections.abc import Callable

_NAME: Final = "decube"
_INTERVAL_S: Final = 2.0
_log = structlog.get_logger("decube.package")


class InstalledPackage:
    """Compares the package in a directory with what was there when this object was created."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._record = next(directory.parent.glob(f"{_NAME}-*.dist-info/RECORD"), None)
        if self._record is not None:
            self._witnesses = [self._record]
        elif (directory.parent.parent / "pyproject.toml").exists():
            self._witnesses = []
        else:
            self._witnesses = [directory / "__init__.py", *directory.glob("_native.*.so")]
        self._versions = list(map(_file_version, self._witnesses))
        self._original = self._fingerprint()
        self.problem = ""
        """The result of the last `check`."""

    def check(self) -> str:
        """Return the problem with its remedy if the package is replaced or removed, else ""."""
        if (versions := list(map(_file_version, self._witnesses))) != self._versions:
            self._versions = versions
            if self._fingerprint() == self._original:
                self.problem = ""
            elif not self.problem:
                self.problem = (
                    f"DeCube's package in {self._directory} was replaced while this process ran, "
                    "so its helper processes and later imports can fail; restart it"
                )
                _log.warning("the package was replaced", problem=self.problem)
        return self.problem

    def explain(self, failure: str) -> str:
        """Add the problem, if there is one, to the failure of an import or a helper process."""
        return f"{failure}: {problem}" if (problem := self.check()) else failure

    async def watch(self, report: Callable[[str], None] | None = None) -> None:
        """Call `check` regularly until cancelled, and pass its result to `report`."""
        while True:
            problem = self.check()
            if report is not None:
                report(problem)
            await SystemClock().sleep(_INTERVAL_S)

    def find_spec(self, name: str, *_: object) -> None:
        """As the last finder of `sys.meta_path`, raise `Unavailable` for a module that is gone."""
        if name.startswith(f"{_NAME}.") and self.check():
            raise Unavailable(self.explain(f"cannot load {name}"))

    def _fingerprint(self) -> int | None:
        if self._record is None:
            return hash(tuple(self._versions))
        try:
            lines = self._record.read_bytes().splitlines()
        except OSError:
            return None
        # The other lines, such as those of compiled files, depend on the installer.
        prefix = f"{_NAME}/".encode()
        return hash(frozenset(line for line in lines if line.startswith(prefix) and b"=" in line))


@functools.cache
def installed_package() -> InstalledPackage:
    """Return the package of this process. A process that runs for long calls this as it starts."""
    package = InstalledPackage(Path(sys.modules[_NAME].__path__[0]))
    sys.meta_path.append(package)
    return package


def _file_version(path: Path) -> tuple[int, int, int] | None:
    try:
        status = path.stat()
    except OSError:
        return None
    return status.st_ino, status.st_size, status.st_mtime_ns
