"""Tells commands on a server's machine which location that server uses."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING

from decube.keyring.sources import SecretSources
from decube.kit.errors import DecubeError
from decube.snapshots.location_record import read_record_file

if TYPE_CHECKING:
    from pathlib import Path

    from decube.config.settings import Settings


def read_location_url(settings: Settings, data_directory: Path) -> str:
    """Return the location of `decube backups location set`, or else that of the setting."""
    with suppress(DecubeError):  # The server reports a record that it cannot read.
        record = read_record_file(SecretSources(settings, data_directory))
        if record and record.current:
            return record.current.url
    return settings.snapshot.location
