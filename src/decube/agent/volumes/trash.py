"""The deleted volumes of a node: it keeps them for some days, lists them, and purges them.

A volume is purged when it expires, when its namespace has too many, when the disk runs low, or on
request. One that a container still mounts, because a user has forced its claim away, goes last.

Time is the agent's running time, which `TrashDirectory` saves. So neither a wrong clock nor a
machine that was off purges a volume before its user had the chance to undelete it.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from contextlib import suppress
from typing import TYPE_CHECKING, Final

import structlog
from msgspec.structs import replace

from decube.agent.volumes.trash_directory import TrashDirectory
from decube.kit.disk_reserve import read_disk, registered_reclaimer
from decube.kit.errors import Conflict, NotFound, system_reason
from decube.kit.tasks import wait_at_most
from decube.kit.text import format_size
from decube.kube.deleted_volumes import KEEP_S
from decube.kube.deleted_volumes.deletions import ClaimDeletion
from decube.kube.local_volumes import OnDiskVolumeRecord, TrashEntry, TrashListing
from decube.kube.quantities import parse_quantity

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator
    from pathlib import Path

    from decube.agent.events import NodeEventRecorder
    from decube.agent.volumes.directories import LocalVolumeDirectoryStore
    from decube.kit.clock import Clock

_CHECK_INTERVAL_S: Final = 2.0
_SAVE_INTERVAL_S: Final = 300.0
"""A restart of the agent prolongs the time of all volumes by at most this much."""
_MEASURE_WAIT_S: Final = 2.0
_SYNC_WAIT_S: Final = 5.0
_VOLUMES_MAX: Final = 5000
_NAMESPACE_VOLUMES_MAX: Final = 500
_QUOTAS_MAX: Final = 3
"""A namespace's deleted volumes on a node hold at most this many times its quota for storage."""
_DISK_LOW: Final = "the disk is low on space"
_log = structlog.get_logger("decube.agent")


class VolumeTrash:
    """Keeps deleted volumes. All methods but `run` and `reclaim` can raise `OSError`."""

    def __init__(
        self,
        storage: LocalVolumeDirectoryStore,
        events: NodeEventRecorder,
        clock: Clock,
        on_change: Callable[[], None] = lambda: None,
    ) -> None:
        self._storage, self._events, self._clock = storage, events, clock
        self._on_change = on_change
        self._directory = TrashDirectory(storage)
        self._entries: dict[str, TrashEntry] = {}
        self.failures: dict[str, str] = {}
        """Why volumes cannot be purged, by name."""
        self._lock = asyncio.Lock()
        """Held while a directory enters or leaves the trash."""
        self._purging = asyncio.Lock()
        """Held until the space of a volume is free, so that none goes for the same shortage."""
        self._added, self._measured = asyncio.Event(), asyncio.Event()
        self._saved_s = self._directory.read_running_time_s()
        self._origin_s = clock.monotonic_s() - self._saved_s

    def __len__(self) -> int:
        return len(self._entries)

    def __contains__(self, name: str) -> bool:
        return name in self._entries

    async def rescan(self) -> None:
        """Compare the entries with the disk, which may have been mounted or changed by hand."""
        async with self._lock:
            names = await asyncio.to_thread(self._directory.names)
            self._entries = {name: self._entries[name] for name in names & self._entries.keys()}
            self.failures = {name: self.failures[name] for name in names & self.failures.keys()}
            for name in names - self._entries.keys():
                entry = await asyncio.to_thread(self._directory.read, name)
                entry = entry or self._new_entry(name, OnDiskVolumeRecord(), None, KEEP_S)
                self._origin_s -= max(entry.added_s - self._now_s(), 0)
                self._enter(entry)

    async def add(
        self,
        name: str,
        record: OnDiskVolumeRecord,
        deletion: ClaimDeletion | None,
        keep_s: float,
        *,
        source: Path | None = None,
    ) -> None:
        """Set a volume's directory, or `source`, aside. A container that mounts it keeps it."""
        entry = self._new_entry(name, record, deletion, keep_s)
        async with self._lock:
            await asyncio.to_thread(self._directory.move_in, entry, source)
            self._enter(entry)

    async def take_back(self, name: str) -> None:
        """Give a volume its directory again, if that is here."""
        async with self._lock:
            if entry := self._entries.get(name):
                await asyncio.to_thread(self._directory.move_out, entry)
                del self._entries[name]

    async def listing(self, namespace: str) -> TrashListing:
        """Return the deleted volumes of a namespace, or of all."""
        if any(entry.size_bytes is None for entry in self._entries.values()):
            await wait_at_most(self._measured.wait(), _MEASURE_WAIT_S)
        entries = [entry for entry in self._entries.values() if namespace in ("", entry.namespace)]
        return TrashListing(entries, self._now_s())

    async def purge(self, name: str) -> None:
        """Erase a volume on request. Raises `DecubeError` too."""
        if (entry := self._entries.get(name)) is None:
            raise NotFound(f"the node has no deleted volume {name}")
        if not await self._unmounted([entry]):
            raise Conflict(f"a pod still uses the deleted volume {name}: delete that pod first")
        async with self._purging:
            await self._erase(entry)

    def can_purge(self, directory: Path) -> bool:
        """Return whether deleted volumes can make room on the disk of a directory, or are at it."""
        has_volumes = self._purging.locked() or bool(self._entries.keys() - self.failures.keys())
        return has_volumes and read_disk(self._storage.root).device == read_disk(directory).device

    async def reclaim(self, device: int, missing_bytes: int) -> bool:
        """Purge the oldest volume if it is on this device, and if all together would suffice."""
        try:
            if read_disk(self._storage.root).device != device:
                return False
            if self._purging.locked():  # That may be enough, so the caller should look again.
                async with self._purging:
                    return True
            async with self._purging:
                return await self._purge_oldest(missing_bytes)
        except OSError as error:
            _log.warning("cannot purge a deleted volume", error=system_reason(error))
            return False

    async def run(self) -> None:
        """Measure new volumes, and purge those that must go, until cancelled."""

        async def reclaim_for(directory: Path, missing_bytes: int) -> bool:
            return await self.reclaim(read_disk(directory).device, missing_bytes)

        with registered_reclaimer(reclaim_for):
            async with asyncio.TaskGroup() as tasks:
                tasks.create_task(self._measure_new_volumes(), name="deleted-volume-sizes")
                while True:
                    if not self._entries:
                        await self._added.wait()
                    await self._clock.sleep(_CHECK_INTERVAL_S)
                    with suppress(OSError):  # The volume manager reports what cannot be deleted.
                        await self.purge_due_volumes()

    async def purge_due_volumes(self) -> None:
        """Purge for lack of space, and what has expired or is beyond the limits."""
        while self._entries and self._is_disk_low():
            if not await self.reclaim(read_disk(self._storage.root).device, 0):
                break
        now_s = self._now_s()
        reasons = {name: "" for name, entry in self._entries.items() if entry.expires_s <= now_s}
        reasons = dict(volumes_beyond_limits(self._entries.values())) | reasons
        for entry in await self._unmounted([self._entries[name] for name in reasons]):
            with suppress(OSError):  # One that fails must not keep the others.
                async with self._purging:
                    await self._erase(entry, early_reason=reasons[entry.name])
        if self._entries and now_s - self._saved_s >= _SAVE_INTERVAL_S:
            await asyncio.to_thread(self._directory.save_running_time_s, now_s)
            self._saved_s = now_s

    async def _measure_new_volumes(self) -> None:
        while True:
            unmeasured = [entry for entry in self._entries.values() if entry.size_bytes is None]
            if not unmeasured:
                self._measured.set()
                self._added.clear()
                await self._added.wait()
            for entry in unmeasured:
                size_bytes = await asyncio.to_thread(self._directory.size_bytes, entry.name)
                async with self._lock:
                    if self._entries.get(entry.name) is entry:
                        measured = self._entries[entry.name] = replace(entry, size_bytes=size_bytes)
                        with suppress(OSError):  # The next agent measures it again.
                            await asyncio.to_thread(self._directory.save, measured)

    async def _purge_oldest(self, missing_bytes: int) -> bool:
        entries = sorted(self._entries.values(), key=lambda entry: entry.added_s)
        entries = [entry for entry in entries if entry.name not in self.failures]
        # One that is not measured yet might suffice.
        sizes = (missing_bytes if e.size_bytes is None else e.size_bytes for e in entries)
        if not entries or sum(sizes) < missing_bytes:
            return False
        await self._erase((await self._unmounted(entries) or entries)[0], early_reason=_DISK_LOW)
        # Otherwise the next volume would go for the same shortage.
        await wait_at_most(asyncio.to_thread(self._storage.sync_disk), _SYNC_WAIT_S)
        return True

    async def _erase(self, entry: TrashEntry, early_reason: str = "") -> None:
        async with self._lock:
            current = self._entries.get(entry.name)
            if current is None or current.added_s != entry.added_s:
                return  # It was undeleted meanwhile.
            try:
                await asyncio.to_thread(self._directory.discard, entry.name)
            except OSError as error:
                self.failures[entry.name] = f"cannot be purged: {system_reason(error)}"
                raise
            del self._entries[entry.name]
        self._on_change()
        _log.info("purging a deleted volume", volume=entry.name, claim=entry.record.claim)
        if early_reason:
            self._report_early_purge(current, early_reason)
        await asyncio.to_thread(self._storage.purge_deleted_volume_directories)

    def _report_early_purge(self, entry: TrashEntry, reason: str) -> None:
        size = "" if entry.size_bytes is None else f" ({format_size(entry.size_bytes)})"
        volume = f"The deleted volume {entry.name}{size}"
        result = f"was purged before it expired, because {reason}"
        claim = f"of the claim {entry.record.claim or 'unknown'}"
        self._events.record_node_event(
            "DeletedVolumePurged", f"{volume} {claim} {result}", is_warning=True
        )
        if entry.namespace:  # Its name may have a new owner, who must not learn the claim's.
            self._events.record_namespace_warning(
                entry.namespace,
                entry.deletion.namespace_uid,
                "DeletedVolumePurged",
                f"{volume} {result}",
            )

    async def _unmounted(self, entries: list[TrashEntry]) -> list[TrashEntry]:
        if not entries:
            return []
        async with self._lock:
            names = [entry.name for entry in entries]
            in_use = await asyncio.to_thread(self._directory.names_in_use, names)
        return [entry for entry in entries if entry.name not in in_use]

    def _is_disk_low(self) -> bool:
        disk = read_disk(self._storage.root)
        return any(free < reserve for free, reserve in zip(disk.free, disk.reserve, strict=True))

    def _new_entry(
        self, name: str, record: OnDiskVolumeRecord, deletion: ClaimDeletion | None, keep_s: float
    ) -> TrashEntry:
        now_s = self._now_s()
        deletion = deletion or ClaimDeletion()
        return TrashEntry(name, self._clock.now(), now_s, now_s + keep_s, record, deletion)

    def _enter(self, entry: TrashEntry) -> None:
        self._entries[entry.name] = entry
        self.failures.pop(entry.name, None)
        self._measured.clear()
        self._added.set()
        self._on_change()

    def _now_s(self) -> float:
        return self._clock.monotonic_s() - self._origin_s


def volumes_beyond_limits(entries: Iterable[TrashEntry]) -> Iterator[tuple[str, str]]:
    """Yield the name of each volume that newer ones have displaced, with the reason.

    A volume counts with at most its capacity, so all that a quota admits can be deleted at once.
    """
    counts: Counter[str] = Counter()
    sizes: Counter[str] = Counter()
    quotas: dict[str, int] = {}
    kept = 0
    for entry in sorted(entries, key=lambda entry: -entry.added_s):
        owner = entry.deletion.namespace_uid or entry.namespace
        quota_bytes = quotas.setdefault(owner, entry.deletion.quota_bytes)
        is_over_quota = 0 < quota_bytes * _QUOTAS_MAX <= sizes[owner]
        if is_over_quota:
            yield entry.name, f"newer ones of its namespace hold {_QUOTAS_MAX} times its quota"
        elif counts[owner] >= _NAMESPACE_VOLUMES_MAX:
            yield entry.name, f"its namespace has {_NAMESPACE_VOLUMES_MAX} newer ones on the node"
        elif kept >= _VOLUMES_MAX:
            yield entry.name, f"the node has {_VOLUMES_MAX} newer ones"
        else:
            kept, counts[owner] = kept + 1, counts[owner] + 1
            capacity_bytes = parse_quantity(entry.record.capacity or "0").value
            sizes[owner] += min(entry.size_bytes or 0, capacity_bytes)
