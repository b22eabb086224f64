"""Finds the data that the loss of one machine would destroy. Any server can tell, from the rows."""

from __future__ import annotations

import asyncio
from datetime import timedelta
from pathlib import Path
from typing import TYPE_CHECKING, Final

from decube.backups.annotations import EXCLUDE
from decube.backups.copies.records import SNAPSHOTS, Copies, read_copies
from decube.kit.clock import SystemClock
from decube.kube.kinds import NAMESPACES, PERSISTENT_VOLUME_CLAIMS, PERSISTENT_VOLUMES
from decube.kube.metadata import annotations_of, is_terminating, name_of, uid_of
from decube.model.problems import BACKUPS_TURNED_ON, NO_COPY, Problem
from decube.model.reserved_keys import IMAGES_PREFIX
from decube.store.types import KeyRange, RangeRequest

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.backups.types import Backup
    from decube.offsite_copies.needs import CopiesNeeds

_SET_LOCATION: Final = "`decube backups location set s3://BUCKET/PREFIX`"
_COPY_TIME: Final = timedelta(minutes=30)
"""How long a new backup may be without its copy, while nothing fails."""
_NEWS_TIME: Final = timedelta(days=3)
_IMAGES: Final = RangeRequest(range=KeyRange.prefix(IMAGES_PREFIX), limit=1)


async def find_problems(needs: CopiesNeeds) -> list[Problem]:
    """Return the data without a copy, after the news of an upgrade."""
    return [*await find_new_default(needs), *await _find_uncopied(needs)]


async def find_new_default(needs: CopiesNeeds) -> list[Problem]:
    """Tell for some days that an upgrade has given existing volumes the default schedule."""
    claims = await needs.control_plane.listers.list_objects(PERSISTENT_VOLUME_CLAIMS)
    if not claims:
        return []
    from decube.backups.server.records import BackupRecords  # noqa: PLC0415 - only with volumes

    schedule = (await BackupRecords(needs.store, SystemClock()).schedules()).get("")
    if not (schedule and schedule.is_news and SystemClock().now() < schedule.set_at + _NEWS_TIME):
        return []
    problem = Problem(
        kind="Backup",
        resource="backups",
        name="schedule",
        severity="warning",
        reason=BACKUPS_TURNED_ON,
        message="volumes and images without a schedule are now backed up daily, which takes space",
        next_step="`decube backups schedule -A` shows the schedule, and changes or ends it",
    )
    return [problem]


async def _find_uncopied(needs: CopiesNeeds) -> list[Problem]:
    """Return a warning for the store, and one for each namespace with volumes or images."""
    url, server = needs.node.location.url, needs.node.settings.node.id
    is_off_machine = await asyncio.to_thread(_is_off_machine, url) if url else False
    if is_off_machine:
        return []
    copies, namespaces = await read_copies(needs.store), await _read_namespaces(needs)
    if url:
        cause, step = f"the location {url} is on a disk of {server}", f"run {_SET_LOCATION}"
    elif not (copies.copies or needs.has_other_machines()):
        cause, step = (
            "there is no location, and no other machine",
            f"run {_SET_LOCATION}, or add a machine",
        )
    else:
        return _find_late_copies(copies, namespaces)
    return [
        _problem(name, NO_COPY, f"{_subject(name)} have no copy off this machine: {cause}", step)
        for name in (SNAPSHOTS, *namespaces)
    ]


def _is_off_machine(location: str) -> bool:
    from decube.agent.mounts import is_on_network_storage  # noqa: PLC0415 - only with a location

    return "://" in location or is_on_network_storage(Path(location))


def _find_late_copies(copies: Copies, namespaces: dict[str, Sequence[Backup]]) -> list[Problem]:
    problems, step = [], f"remove the cause, or run {_SET_LOCATION}"
    limit = SystemClock().now() - _COPY_TIME
    for name, backups in {SNAPSHOTS: (), **namespaces}.items():
        error = copies.errors.get(name, "")
        last = next((backup for backup in backups if backup.is_restorable), None)
        is_late = last is not None and (bool(error) or (last.finished_at or limit) <= limit)
        if last and last.server and is_late and len(machines := copies.machines_of(last)) == 1:
            message = f"the last backup has no copy off the machine {min(machines)}"
            remedy = step if error else f"run `decube backups create -n {name}`"
            problems.append(
                _problem(name, NO_COPY, f"{message}: {error}" if error else message, remedy)
            )
        elif error and name == SNAPSHOTS:
            message = f"the store's snapshots may have no copy off their machine: {error}"
            problems.append(_problem(name, NO_COPY, message, step))
        elif error:
            message = f"the copy of its backups is not kept up to date: {error}"
            problems.append(_problem(name, "CopyFailed", message, step))
    return problems


async def _read_namespaces(needs: CopiesNeeds) -> dict[str, Sequence[Backup]]:
    """Return the namespaces with volumes or images, each with its backups."""
    listers, store = needs.control_plane.listers, needs.store
    claims = await listers.list_objects(PERSISTENT_VOLUME_CLAIMS)
    if not claims and not (await store.range(_IMAGES)).kvs:
        return {}
    from decube.backups.server.catch_up import find_data  # noqa: PLC0415 - only with data
    from decube.backups.server.records import BackupRecords  # noqa: PLC0415
    from decube.images.server.records import ImageRecords  # noqa: PLC0415

    images = [row.record for row in await ImageRecords(store, SystemClock()).all()]
    data = find_data(claims, await listers.list_objects(PERSISTENT_VOLUMES), images)
    by_uid: dict[str, list[Backup]] = {}
    for backup in await BackupRecords(store, SystemClock()).backups():
        by_uid.setdefault(backup.namespace_uid, []).append(backup)
    return {
        name_of(namespace): by_uid.get(uid_of(namespace), [])
        for namespace in await listers.list_objects(NAMESPACES)
        if name_of(namespace) in data and not is_terminating(namespace)
        if annotations_of(namespace).get(EXCLUDE) != "true"
    }


def _subject(namespace: str) -> str:
    return "its volumes and images" if namespace else "the store's snapshots"


def _problem(namespace: str, reason: str, message: str, step: str) -> Problem:
    return Problem(
        kind="Backup" if namespace else "Snapshot",
        resource="backups" if namespace else "snapshots",
        namespace=namespace,
        name=namespace or "copies",
        severity="warning",
        reason=reason,
        message=message,
        next_step=step,
    )
