"""Tests the locations of snapshots and job logs from each server, for `decube doctor`.

This server writes an object. Each other one reads it, and writes its own, which this one reads and
deletes. That finds a directory that is not mounted, and one that only its first user can use.
"""

from __future__ import annotations

import asyncio
import os
from typing import TYPE_CHECKING, Final

from decube.archives.location.factory import open_location
from decube.archives.location.probe import Probe
from decube.backup_location.trial import take_step
from decube.client.routes import LOCATION_CHECK
from decube.kit.errors import Unavailable
from decube.kit.ids import RandomIds
from decube.model.locations import LocationFault, LocationReport
from decube.peer_files.protocol import ProbeLocations, TryLocation
from decube.serving.part import Part
from decube.serving.rest.permissions import needs
from decube.serving.rest.routing import RestRoutes, RestStreams, post
from decube.snapshots.locations import FOLDER, parse_snapshot_url

if TYPE_CHECKING:
    from collections.abc import Awaitable, Iterable, Sequence

    from decube.peer_files.client import PeerFileClient
    from decube.server_state import NodeState

_JOB_FOLDERS: Final = ("job-logs", "job-files")


class LocationCheck(Part):
    """The route that tests the locations."""

    def __init__(self, node: NodeState) -> None:
        self._node = node

    def rest_routes(self, streams: RestStreams) -> RestRoutes:  # noqa: ARG002
        """Return the route of the check."""
        return RestRoutes(self)

    @post(LOCATION_CHECK, needs("create", "snapshots"))
    async def check_locations(self) -> LocationReport:
        """Test the location of snapshots, and `jobs.log_location`.

        A small object is written, read and deleted. With the orchestrator and a shared store, all
        running servers take part, and must see each other's objects.
        """
        probes, probe_id = _open_probes(self._node), RandomIds().request_id()
        server = self._node.settings.node.id
        report = LocationReport(servers=[server], unreachable_servers=[], faults=[])
        faults = await _gather(probe.write(probe_id, 0) for probe in probes)
        working = _without_faulty(probes, faults)
        peers = self._node.peer_directories() if working else ()
        folders = tuple(probe.top for probe in working)
        try:
            faults += await _gather(
                _check_peer(
                    peer, ProbeLocations(probe_id, number, server, folders), working, report
                )
                for number, peer in enumerate(peers, start=1)
            )
        finally:
            writers = range(len(peers) + 1)
            faults += await _gather(probe.delete(probe_id, writers) for probe in probes)
        first_faults = {(fault.server, fault.setting): fault for fault in reversed(faults)}
        report.faults.extend(fault for _, fault in sorted(first_faults.items()))
        return report


async def _check_peer(
    peer: PeerFileClient, request: ProbeLocations, probes: Sequence[Probe], report: LocationReport
) -> list[LocationFault]:
    try:
        faults = await peer.probe_locations(request)
    except Unavailable:
        report.unreachable_servers.append(peer.name)
        return []
    report.servers.append(peer.name)
    return faults + await _gather(
        probe.read(request.id, request.writer, peer.name)
        for probe in _without_faulty(probes, faults)
    )


async def respond_to_peer(
    node: NodeState, request: ProbeLocations | TryLocation
) -> list[LocationFault]:
    """Do this server's part of a trial; for a check, read the other's objects and write its own."""
    if isinstance(request, TryLocation):
        return await take_step(node, request)

    async def respond(probe: Probe) -> list[LocationFault]:
        faults = await probe.read(request.id, 0, request.server)
        return faults or await probe.write(request.id, request.writer)

    probes = _open_probes(node)
    return await _gather(respond(probe) for probe in probes if probe.top in request.folders)


def _open_probes(node: NodeState) -> list[Probe]:
    """Return a probe for each top folder of the locations that are set."""
    settings, record, folders, probes = node.settings, node.location.record, [], []
    if record and record.current:
        probes.append(Probe(settings.node.id, "the location", node.location.current, FOLDER))
    elif url := settings.snapshot.location:
        folders.append(("snapshot.location", parse_snapshot_url(url).location, FOLDER))
    if settings.jobs.enabled and (url := settings.jobs.log_location):
        folders += [("jobs.log_location", url, top) for top in _JOB_FOLDERS]
    allowed = settings.snapshot.metadata_credentials
    # For a cluster, a missing directory is a disk that is not mounted.
    must_exist = settings.store.backend == "cluster"
    return probes + [
        Probe(
            settings.node.id,
            setting,
            open_location(url, os.environ, metadata_allowed=allowed, must_exist=must_exist),
            top,
        )
        for setting, url, top in folders
    ]


def _without_faulty(probes: Iterable[Probe], faults: Sequence[LocationFault]) -> list[Probe]:
    faulty = {fault.setting for fault in faults}
    return [probe for probe in probes if probe.setting not in faulty]


async def _gather(tests: Iterable[Awaitable[list[LocationFault]]]) -> list[LocationFault]:
    return [fault for faults in await asyncio.gather(*tests) for fault in faults]
