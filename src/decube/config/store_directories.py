"""Where the settings put the files of the embedded store."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from decube.config.settings import Settings


def log_directories(settings: Settings, data_directory: Path) -> tuple[Path, Path]:
    """Return the directories of the write-ahead log and of the checkpoints."""
    checkpoints = Path(settings.etcd.data_dir or data_directory / "etcd").expanduser()
    log = Path(settings.etcd.wal_dir or checkpoints / "wal").expanduser()
    return log.absolute(), checkpoints.absolute()
