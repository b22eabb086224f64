"""The logs of runs, as one server has them: writing, reading and upkeep over one location."""

from __future__ import annotations

import os
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from decube.archives.location.opening import open_location
from decube.archives.settings import naming
from decube.kit.clock import SystemClock
from decube.kit.ids import RandomIds
from decube.parts.jobs.logs.compaction import Merging, Upkeep
from decube.parts.jobs.logs.reader import Reading
from decube.parts.jobs.logs.storage import SavedLogs
from decube.parts.jobs.logs.writer import Appending

if TYPE_CHECKING:
    from pathlib import Path

    from decube.archives.location.protocol import Location
    from decube.config.settings import Settings
    from decube.kit.clock import Clock
    from decube.parts.jobs.logs.run_lookup import RunLookup

_CLOCK: Final = SystemClock()


@dataclass(frozen=True, slots=True, kw_only=True)
class LogOptions:
    """The limit of one log, the time until removal, and whether other servers use the location.

    `server` is the `node.id` of this server.
    """

    log_bytes_max: int
    history_s: float
    is_shared: bool
    server: str


class Logs:
    """Composes what works on logs. `appending.run` and `upkeep.run` are background tasks."""

    def __init__(
        self, location: Location, runs: RunLookup, options: LogOptions, clock: Clock = _CLOCK
    ) -> None:
        self.saved = SavedLogs(location, clock, RandomIds(), is_shared=options.is_shared)
        self.merging = Merging(self.saved, clock)
        self.appending = Appending(self.saved, runs, clock, options.log_bytes_max, self.merging.add)
        self.reading = Reading(self.appending, self.saved, runs, clock, options.server)
        self.upkeep = Upkeep(self.saved, self.merging, options.history_s, clock)


# MERGED Opens the logs of runs where the settings want them.


def open_logs(settings: Settings, data_directory: Path, runs: RunLookup) -> Logs:
    """Return the logs, without a request to the location. Raises `Invalid` for a wrong one."""
    wanted = settings.jobs
    with naming("jobs.log_location"):
        location = open_location(
            wanted.log_location or str(data_directory),
            os.environ,
            metadata_allowed=settings.snapshot.metadata_credentials,
        )
    options = LogOptions(
        log_bytes_max=wanted.log_max_bytes,
        history_s=wanted.history.seconds,
        is_shared=bool(wanted.log_location),
        server=settings.node.id,
    )
    return Logs(location, runs, options)
