"""The result of testing the locations of snapshots and job logs from each server."""

from __future__ import annotations

import msgspec


class LocationFault(msgspec.Struct, frozen=True, kw_only=True):
    """What one server cannot do in the location of a setting."""

    server: str
    setting: str
    message: str
    next_step: str


class LocationReport(msgspec.Struct, frozen=True, kw_only=True):
    """The servers that have tested the locations, those that could not be asked, and the faults."""

    servers: list[str]
    unreachable_servers: list[str]
    faults: list[LocationFault]
