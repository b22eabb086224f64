"""Fault injection: a YAML file, which can change at any time, makes CRI calls fail or slow.

RunPodSandbox: {message: no address is left}      # fails
PullImage: {seconds: 5}                           # is slow
StartContainer: {code: UNAVAILABLE, times: 2}     # fails twice
"""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec
import structlog

if TYPE_CHECKING:
    from pathlib import Path

_log = structlog.get_logger("decube.runtime")


class Fault(msgspec.Struct, forbid_unknown_fields=True):
    """A delay, an error, or both, for an RPC. It applies `times` times, or always if that is 0."""

    seconds: float = 0.0
    code: str = ""
    message: str = ""
    times: int = 0


class Faults:
    """The faults in a file, reloaded when it changes."""

    def __init__(self, file: Path | None) -> None:
        self._file = file
        self._version: object = None
        self._faults: dict[str, Fault] = {}
        self._counts: dict[str, int] = {}

    def next_fault(self, method: str) -> Fault | None:
        """Return the fault for the next call of an RPC, or None."""
        if self._file is not None:
            self._reload_faults_file(self._file)
        fault = self._faults.get(method)
        if fault is None or (fault.times and self._counts.get(method, 0) >= fault.times):
            return None
        self._counts[method] = self._counts.get(method, 0) + 1
        return fault

    def _reload_faults_file(self, file: Path) -> None:
        try:
            stat = file.stat()
            version = (stat.st_mtime_ns, stat.st_ino, stat.st_size)
            if version == self._version:
                return
            self._version = version
            self._counts.clear()
            self._faults = msgspec.yaml.decode(file.read_bytes() or b"{}", type=dict[str, Fault])
        except FileNotFoundError:
            self._faults = {}
        except (OSError, msgspec.DecodeError) as error:
            _log.warning("the faults cannot be read", file=str(file), error=str(error))
