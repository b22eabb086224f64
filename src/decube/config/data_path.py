"""Chooses the data directory of a server, for the server and for the commands that look into it."""

from __future__ import annotations

import os
from pathlib import Path
from typing import TYPE_CHECKING, Final

from decube.kit.presence import directory_exists

if TYPE_CHECKING:
    from collections.abc import Mapping

SYSTEM_DIRECTORY: Final = Path("/var/lib/decube")


def choose_path(configured: str, environment: Mapping[str, str]) -> Path:
    """Return the configured data directory, or the first default one that is writable."""
    if configured:
        return Path(configured).expanduser().absolute()
    if _is_writable(SYSTEM_DIRECTORY):
        return SYSTEM_DIRECTORY
    state = environment.get("XDG_STATE_HOME", "")
    # The specification requires that relative paths are ignored.
    if Path(state).is_absolute():
        return Path(state) / "decube"
    try:
        return Path.home() / ".local" / "state" / "decube"
    except RuntimeError:
        # A container may run as a user without an entry in /etc/passwd.
        return SYSTEM_DIRECTORY


def _is_writable(path: Path) -> bool:
    """Return whether this user may write in a directory, or create it."""
    existing = path if os.path.lexists(path) else path.parent
    return os.access(existing, os.W_OK | os.X_OK) and directory_exists(existing)
