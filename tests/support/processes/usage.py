"""Memory, files and CPU time of a process, from `/proc`."""

from __future__ import annotations

import os
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING

from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from collections.abc import Iterator

MIB = 1 << 20


def wait_until_files_are_open(data_directory: Path) -> None:
    """Wait for the last file that a server opens during its start, before files are counted."""
    health_socket = data_directory / "health.sock"
    wait_until(health_socket.exists, f"{health_socket} exists")


class ProcessUse:
    """The resources of a running process."""

    def __init__(self, pid: int) -> None:
        self._directory = Path(f"/proc/{pid}")

    def files(self) -> int:
        """Return the number of open files and sockets."""
        return len(os.listdir(self._directory / "fd"))  # noqa: PTH208 - only counted

    def memory_mib(self) -> int:
        """Return the resident memory."""
        return self._status("VmRSS")

    def peak_mib(self) -> int:
        """Return the peak of the resident memory since the last reset."""
        return self._status("VmHWM")

    def reset_peak(self) -> None:
        """Reset the peak to the current resident memory."""
        (self._directory / "clear_refs").write_text("5")

    @contextmanager
    def peak_within(self, mib: int) -> Iterator[None]:
        """Assert that the resident memory grows by at most `mib` during a block."""
        self.reset_peak()
        before = self.memory_mib()
        yield
        assert self.peak_mib() <= before + mib

    def cpu_s(self) -> float:
        """Return the used CPU time."""
        fields = (self._directory / "stat").read_text().rpartition(")")[2].split()
        return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")

    def _status(self, name: str) -> int:
        for line in (self._directory / "status").read_text().splitlines():
            if line.startswith(f"{name}:"):
                return int(line.split()[1]) * 1024 // MIB
        raise AssertionError(f"/proc has no {name}")
