"""Keeps a server's directory in step with the store, and collects unused images.

Only a row that says "removed" deletes an image. If a row is absent, damaged, or older than the
server's saved record, as after a restore of the store, it is written again and marked as recovered.
The image's workloads may have been lost too, so it is not collected until one names it again.
"""

from __future__ import annotations

import asyncio
import math
from typing import TYPE_CHECKING, Final

import structlog

from decube.images.server.directory import RECORD, blob_key
from decube.images.server.records import StoredImage
from decube.kit.errors import DecubeError
from decube.kit.tasks import wait_at_most
from decube.model.problems import Problem

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from decube.images.server.service import ImageService
    from decube.images.types import ImageRecord
    from decube.kit.clock import Clock

_SYNC_S: Final = 10.0
_COLLECTION_S: Final = 3600.0
_UNFINISHED_PUSH_S: Final = 6 * 3600.0
_TOMBSTONE_S: Final = 30 * 24 * 3600.0
"""A server that is down for longer brings a removed image back, as a recovered one."""
_ONE_COPY: Final = "only one running server has it"
_log = structlog.get_logger("decube.images")


class ImageMaintenance:
    """The background work of one server. Only the leader collects."""

    def __init__(self, service: ImageService, clock: Clock) -> None:
        self._service = service
        self._clock = clock
        self._copy_errors: dict[tuple[str, str], str] = {}
        self._error = ""

    async def run(self, is_leader: Callable[[], bool]) -> None:
        """Synchronize and collect until cancelled."""
        interval_s = min(_COLLECTION_S, self._service.limits.retention_s / 4 or math.inf)
        collect_at_s = self._clock.monotonic_s() + min(interval_s, 30 * _SYNC_S)
        while True:
            self._service.removed.clear()
            try:
                await self.synchronize()
                if is_leader() and self._clock.monotonic_s() >= collect_at_s:
                    await self.collect()
                    collect_at_s = self._clock.monotonic_s() + interval_s
                self._error = ""
            except DecubeError as error:
                if error.message != self._error:
                    _log.warning("cannot maintain the images", error=error.message)
                self._error = error.message
            await wait_at_most(self._service.removed.wait(), min(_SYNC_S, interval_s))

    async def synchronize(self) -> None:
        """Recover lost rows, delete the files of removed images, and fetch missing blobs."""
        service = self._service
        saved, damaged = await asyncio.to_thread(service.directory.records)
        rows = {_identity(image.record): image for image in await service.records.all()}
        current = {identity: image.record for identity, image in rows.items()}
        for record in saved:
            row = rows.get(_identity(record))
            if row is None or row.record.updated_at < record.updated_at:
                image = StoredImage(record, row.row if row else None)
                await service.records.update(image, is_recovered=True)
                current[_identity(record)] = record
        live = [record for record in current.values() if not record.is_removed]
        versions = {_identity(record): record.updated_at for record in saved}
        for record in live:
            if versions.get(_identity(record)) != record.updated_at:
                await asyncio.to_thread(service.directory.write_record, record)
        await self._delete_unneeded_files(list(current.values()), damaged)
        errors = {}
        for record in live:
            try:
                await service.copies.repair(record)
            except DecubeError as error:
                errors[_identity(record)] = error.message
        self._copy_errors = errors

    async def _delete_unneeded_files(self, records: Sequence[ImageRecord], kept: set[str]) -> None:
        """Delete what removed images and abandoned pushes left, except in the folders `kept`."""
        needed, removed_at = set[str](), dict[str, float]()
        for record in records:
            uid = record.namespace_uid
            keys = [blob_key(uid, digest) for digest in record.blobs]
            keys.append(blob_key(uid, record.digest) + RECORD)
            if record.is_removed:
                removed_at |= {key: max(record.updated_at, removed_at.get(key, 0)) for key in keys}
            else:
                needed.update(keys)
        abandoned_at = self._clock.unix_s() - _UNFINISHED_PUSH_S
        for key in await asyncio.to_thread(self._service.directory.files):
            if key not in needed and key.split("/")[1] not in kept:
                # Not in a thread, so that no push retains the file between its check and deletion.
                limit = max(abandoned_at, removed_at.get(key, 0))
                self._service.directory.delete(key, if_older_than=limit)

    async def collect(self) -> None:
        """Note which images are in use, and remove those that were not for the retention time."""
        records, retention_s = self._service.records, self._service.limits.retention_s
        images = await records.all()
        saved, _ = await asyncio.to_thread(self._service.directory.records)
        versions = {_identity(record): record.updated_at for record in saved}
        namespaces = {image.record.namespace for image in images if not image.record.is_removed}
        users = {name: await self._service.find_users(name) for name in namespaces}
        now = self._clock.unix_s()
        for image in images:
            record = image.record
            if record.is_removed:
                if now - record.updated_at > _TOMBSTONE_S:
                    await records.delete(image)
            elif versions.get(_identity(record)) != record.updated_at:
                continue  # `synchronize` has yet to see this version, which may be a restored one.
            elif record.digest in users[record.namespace].by_digest:
                await records.update(image, used_at=now, is_recovered=False, is_unused=False)
            elif users[record.namespace].unreadable:
                await records.update(image, used_at=now, is_unused=False)
            elif not record.is_unused:
                # The time starts now, also if no server has run for longer than that.
                await records.update(image, used_at=now, is_unused=True)
            elif (
                not record.is_recovered
                and 0 < retention_s < now - record.used_at
                and await records.update(image, is_removed=True)
            ):
                _log.info("an unused image is removed", image=record.name, digest=record.digest)

    async def find_problems(self, server: str) -> list[Problem]:
        """Return the images that lack copies, and the failure of this work."""
        rows = await self._service.records.all()
        records = [image.record for image in rows if not image.record.is_removed]
        problems = []
        for record, copies in zip(records, await self._service.copies.count(records), strict=True):
            error = self._copy_errors.get(_identity(record))
            if not copies:
                problems.append(_image_problem(record, "ImageMissing", "no running server has it"))
            elif error or copies < record.copies_min:
                message = f"server {server} cannot copy it: {error}" if error else _ONE_COPY
                problems.append(_image_problem(record, "ImageDegraded", message))
        if self._error:
            problems.append(
                Problem(
                    kind="Server",
                    resource="servers",
                    name=server,
                    severity="warning",
                    reason="ImageMaintenanceFailed",
                    message=f"images are neither repaired nor collected: {self._error}",
                    next_step="see `decube manual images#copies`",
                )
            )
        return problems


def _image_problem(record: ImageRecord, reason: str, message: str) -> Problem:
    return Problem(
        kind="Image",
        resource="images",
        namespace=record.namespace,
        name=f"{record.name}@{record.digest}",
        severity="error" if reason == "ImageMissing" else "warning",
        reason=reason,
        message=message,
        next_step="start the other servers, restore a backup, or push it again; see "
        "`decube manual images#copies`",
    )


def _identity(record: ImageRecord) -> tuple[str, str]:
    return record.namespace_uid, record.digest
