"""Finds the etcd that a manager has started."""

from __future__ import annotations

import json
from pathlib import Path

from decube.etcd_clusters.process.etcd_process import PID_FILE


def etcd_of_manager(directory: Path) -> int:
    """Return the process id of the etcd that is recorded in a manager's directory.

    Raises `ProcessLookupError` if it has ended: another process can have its number by now.
    """
    pid = int(json.loads((directory / PID_FILE).read_bytes())["pid"])
    try:
        command = Path(f"/proc/{pid}/cmdline").read_bytes()
    except OSError as error:
        raise ProcessLookupError(pid) from error
    if f"--data-dir={directory.parent}\0".encode() not in command:
        raise ProcessLookupError(pid)
    return pid
