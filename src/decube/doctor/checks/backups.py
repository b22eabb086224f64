"""Checks of backups: the age and secret of the newest snapshot, and where files are kept."""

from __future__ import annotations

import asyncio
import os
import sys
from contextlib import suppress
from typing import TYPE_CHECKING, Final

import msgspec
from msgspec.structs import replace

from decube.client.routes import LOCATION_CHECK, PROBLEMS, SNAPSHOTS
from decube.config.cluster_paths import SERVER_MANAGER_DIRECTORY
from decube.config.local_files import describe_local_files, has_default_backups
from decube.config.store_directories import log_directories
from decube.doctor.checks.secret import secret_sources
from decube.doctor.findings import Check, Result, join_names, ok_unless, result_of
from decube.doctor.metrics import read_gauges
from decube.etcd_clusters.machine.state_file import ManagerStateFile
from decube.installation.server_list import effective_backend, read_server_state
from decube.keyring.row import secret_id
from decube.kit.clock import SystemClock
from decube.kit.errors import DecubeError, Invalid, NotFound, Unavailable, Unimplemented
from decube.model.locations import LocationReport
from decube.model.problems import ProblemList
from decube.snapshots.activity import view_of
from decube.snapshots.current_url import read_location_url
from decube.snapshots.damage import DamagedSnapshots
from decube.snapshots.location_record import read_record_file
from decube.snapshots.locations import SnapshotIndex, open_location
from decube.snapshots.problems import RECENT_COUNT, BackupState, find_failed_backup, find_old_backup
from decube.snapshots.types import SnapshotView
from decube.store.embedded.wal import cluster_id_of_log

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from decube.client.rest import RestClient
    from decube.config.settings import Settings
    from decube.doctor.target import Target


_LOCATION_CHECK_S: Final = 20.0


def check_snapshots(target: Target) -> Iterator[Result]:
    """Check that there is a recent snapshot, and that this machine has its secret."""
    if target.settings is None or target.server is None:
        return
    settings = target.settings.snapshot
    record = read_record_file(sources) if (sources := secret_sources(target)) else None
    url = record.current.url if record and record.current else settings.location
    if target.api is None and "://" in url:
        yield Result("skipped", "only a running server lists the snapshots in a bucket")
        return
    try:
        if target.api is not None:
            snapshots = _list_from_server(target.api.client())
        else:
            snapshots = asyncio.run(
                _list_from_directory(target.settings, target.server.directory, url)
            )
    except DecubeError as error:
        remedy = "check snapshot.location, and the server's permissions there"
        yield Result("error", f"cannot list the snapshots: {error.message}", remedy)
        return
    state = _backup_state(target, snapshots)
    newest = state.newest
    yield from map(result_of, find_failed_backup(state))
    fine = state.describe_newest()
    if newest is None:
        fine = f"none yet; the server takes one every {settings.interval.short}"
    elif newest.etcd_revision == str(state.revision):
        fine += ", and has all writes"
    yield from ok_unless(map(result_of, find_old_backup(state, settings)), fine)
    if newest and newest.secret_id and sources:
        supplied = sources.read()
        if newest.secret_id not in map(secret_id, supplied.candidates):
            message = (
                f"{newest.id} needs the secret {newest.secret_id}, which is not in {sources.origin}"
            )
            yield Result("error", message, "add that secret to the file, or take a new snapshot")


def _list_from_server(client: RestClient) -> list[SnapshotView]:
    query = {"limit": str(RECENT_COUNT)}
    try:
        page = client.call("GET", SNAPSHOTS, query=query | {"own": "true"})
    except Invalid, Unavailable:  # An older server, or one that cannot reach its store.
        page = client.call("GET", SNAPSHOTS, query=query)
    return msgspec.convert(page["snapshots"], list[SnapshotView])


async def _list_from_directory(settings: Settings, directory: Path, url: str) -> list[SnapshotView]:
    """Return the store's snapshots, from the newest to the first one that has all its chunks."""
    location = open_location(url or str(directory), {})
    index = SnapshotIndex(location)
    manifests, _, unreadable = await index.page(limit=sys.maxsize)
    if not await asyncio.to_thread(os.path.exists, location.url):
        raise NotFound(f"the directory {location.url} does not exist")
    if unreadable and all(manifest.id < max(unreadable) for manifest in manifests):
        raise unreadable[max(unreadable)]  # A restore of the newest one fails too.
    cluster_id = _stored_cluster_id(settings, directory)
    damaged, views = DamagedSnapshots(index), []
    for manifest in manifests:
        if not cluster_id or manifest.cluster_id == f"{cluster_id:016x}":
            await damaged.check_chunk_sizes(manifest)
            views.append(view_of(manifest, damaged.error_of(manifest.id)))
            if views[-1].is_restorable:
                break
    return views


def _stored_cluster_id(settings: Settings, directory: Path) -> int:
    """Return the cluster id of a stopped server, or 0 if it is not on this machine."""
    match effective_backend(settings, directory):
        case "embedded":
            return cluster_id_of_log(log_directories(settings, directory)[0])
        case "cluster":
            return ManagerStateFile(directory / SERVER_MANAGER_DIRECTORY).current.cluster_id
    return 0


def _backup_state(target: Target, snapshots: list[SnapshotView]) -> BackupState:
    gauges, now = read_gauges(target.api) if target.api else {}, SystemClock().now()
    revision = gauges.get("decube_store_revision")
    started_s = gauges.get("process_start_time_seconds")
    return BackupState(
        snapshots,
        revision=None if revision is None else int(revision),
        uptime_s=None if started_s is None else now.timestamp() - started_s,
        now=now,
    )


def check_locations(target: Target) -> Iterator[Result]:
    """Test the locations from each server, and warn about files that only this machine has."""
    if target.settings is None or target.server is None:
        return
    backend = effective_backend(target.settings, target.server.directory)
    settings = replace(target.settings, store=replace(target.settings.store, backend=backend))
    is_joinable = read_server_state(target.server.directory) is not None
    uncopied = None
    if target.api is not None and has_default_backups(settings, is_joinable=is_joinable):
        uncopied = _list_source(target.api.client(), "copies")
    location = read_location_url(settings, target.server.directory)
    local_files = describe_local_files(settings, location, has_copies=uncopied is not None)
    problems = [*(uncopied or ()), *(Result("warning", *files) for files in local_files)]
    fine = f"snapshots are in {location or 'a copy off this machine'}"
    if settings.jobs.enabled:
        fine += f" and job logs in {settings.jobs.log_location}"
    if target.api is not None:
        problems += _list_source(target.api.client(), "saved-secret") or ()
        with suppress(Unimplemented):  # The running server is older.
            response = target.api.client(_LOCATION_CHECK_S).call("POST", LOCATION_CHECK)
            report = msgspec.convert(response, LocationReport)
            problems += _results_of_report(report)
            fine += f", tested from {join_names(sorted(report.servers))}"
    yield from ok_unless(problems, fine)


def _list_source(client: RestClient, source: str) -> list[Result] | None:
    """Return the cluster's own problems of one source; None if the server cannot tell."""
    try:
        listed = client.call("GET", PROBLEMS, query={"source": source})
    except DecubeError:
        return None
    problems = msgspec.convert(listed, ProblemList).problems
    return [result_of(problem) for problem in problems if not problem.namespace]


def _results_of_report(report: LocationReport) -> Iterator[Result]:
    for fault in report.faults:
        message = f"server {fault.server} cannot use {fault.setting}: {fault.message}"
        yield Result("error", message, fault.next_step)
    for server in report.unreachable_servers:
        message = f"server {server} has not tested the locations: it is down, or older"
        yield Result("warning", message, "run `decube doctor` on that server")


CHECKS: Final = (
    Check("backups/snapshots", check_snapshots, lambda target: not target.is_restricted),
    Check("backups/location", check_locations, lambda target: not target.is_restricted),
)
