"""Opens a server's log and its audit log."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.kit import logging
from decube.kit.log_file import Rotation

if TYPE_CHECKING:
    from pathlib import Path

    from prometheus_client import CollectorRegistry

    from decube.access.audit.log import AuditLog
    from decube.config.sections.access import AuditSettings
    from decube.config.sections.logging import LoggingSettings
    from decube.daemon.backends.backend import Backend

_DAY_S = 24 * 60 * 60


def configure_logs(config: LoggingSettings, backend: Backend) -> None:
    """Direct the log of the server and of its store as the settings say."""
    rotation = Rotation(
        max_size_bytes=config.max_size << 20,
        backups_max=config.max_backups,
        age_s_max=config.max_age * _DAY_S,
    )
    logging.configure(
        level=config.level, form=config.format, output=config.output, rotation=rotation
    )
    if backend.logs is not None:
        backend.logs.connect()


def open_audit_log(
    config: AuditSettings, data_directory: Path, metrics: CollectorRegistry
) -> AuditLog:
    """Return the audit log, whose modules are imported only now."""
    from decube.access.audit import log  # noqa: PLC0415 - only if it is on

    return log.open_audit_log(config, data_directory, metrics)
