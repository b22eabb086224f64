"""Volumes of the kind `hostPath`: files and directories of the machine."""

from __future__ import annotations

import stat
from pathlib import Path
from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.agent.references import NotConfigured

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.parts.orchestrator.model.metadata import Object

_CHECKS: Final[dict[str, Callable[[int], bool]]] = {
    "Directory": stat.S_ISDIR,
    "DirectoryOrCreate": stat.S_ISDIR,
    "File": stat.S_ISREG,
    "FileOrCreate": stat.S_ISREG,
    "Socket": stat.S_ISSOCK,
    "CharDevice": stat.S_ISCHR,
    "BlockDevice": stat.S_ISBLK,
}


def prepare_path(wanted: Object) -> None:
    """Create what a pod wants, or check that it is there. Raises `NotConfigured`."""
    path, kind = Path(str(wanted["path"])), wanted.get("type", "")
    if not kind:
        # As other runtimes do, a missing directory is created.
        if not path.exists():
            path.mkdir(parents=True)
        return
    if not path.exists():
        if kind == "DirectoryOrCreate":
            path.mkdir(mode=0o755, parents=True)
        elif kind == "FileOrCreate":
            path.touch(mode=0o644)
    if not path.exists() or not _CHECKS[kind](path.stat().st_mode):
        raise NotConfigured(f"hostPath type check failed: {path} is not a {kind}")
