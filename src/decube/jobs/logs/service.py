"""Assembles the writer, reader and maintenance of run logs over one storage location."""

from __future__ import annotations

import os
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Final

from decube.archives.location.factory import open_location
from decube.archives.location.history import LOG_HISTORY_FILE, LocationHistory
from decube.archives.settings import prefix_errors_with_setting
from decube.jobs.logs.compaction import BlockCompactor, LogMaintenance
from decube.jobs.logs.reader import RunLogReader
from decube.jobs.logs.storage import LogStorage
from decube.jobs.logs.writer import RunLogWriter
from decube.kit.clock import Clock, SystemClock
from decube.kit.ids import RandomIds

if TYPE_CHECKING:
    from pathlib import Path

    from decube.archives.location.distributed import Peers
    from decube.archives.location.protocol import Location
    from decube.config.settings import Settings
    from decube.jobs.logs.run_lookup import RunLookup

_CLOCK: Final = SystemClock()


@dataclass(frozen=True, slots=True, kw_only=True)
class RunLogOptions:
    """The size limit per log, the retention period, and whether servers share the location.

    `server` is the `node.id` of this server.
    """

    log_bytes_max: int
    history_s: float
    is_shared: bool
    server: str


class LogService:
    """The writer, reader and background maintenance of run logs on one server."""

    def __init__(
        self, location: Location, runs: RunLookup, options: RunLogOptions, clock: Clock = _CLOCK
    ) -> None:
        self.storage = LogStorage(location, clock, RandomIds(), is_shared=options.is_shared)
        self.compactor = BlockCompactor(self.storage, clock)
        self.writer = RunLogWriter(
            self.storage, runs, clock, options.log_bytes_max, self.compactor.add
        )
        self.reader = RunLogReader(self.writer, self.storage, runs, clock, options.server)
        self.maintenance = LogMaintenance(self.storage, self.compactor, options.history_s, clock)


def open_logs(
    settings: Settings, data_directory: Path, runs: RunLookup, peers: Peers | None = None
) -> tuple[LogService, LocationHistory]:
    """Create the log service from the settings, with its earlier locations. Raises `Invalid`.

    The logs in the data directories of `peers` are read too. No location gets a request.
    """
    jobs = settings.jobs
    open_url = partial(
        open_location,
        environment=os.environ,
        metadata_allowed=settings.snapshot.metadata_credentials,
    )
    with prefix_errors_with_setting("jobs.log_location"):
        location = open_url(jobs.log_location or str(data_directory))
    history = LocationHistory(data_directory / LOG_HISTORY_FILE, location.url, open_url)
    history.record()
    options = RunLogOptions(
        log_bytes_max=jobs.log_max_bytes,
        history_s=jobs.history.seconds,
        is_shared=bool(jobs.log_location) or peers is not None,
        server=settings.node.id,
    )
    return LogService(history.combined_with(location, peers), runs, options), history
