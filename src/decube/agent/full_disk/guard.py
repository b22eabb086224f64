"""Stops the pods of a local volume that fills its disk, so that all other pods can stay.

Few volumes have a limit, and stopping a pod frees nothing of them. So the node acts shortly before
its eviction threshold, and *holds* the volume: no controller's pod starts with it until the disk
has its reserve again. Meanwhile the other pods may use half of the threshold. A pod that somebody
creates by hand does start, which is how files are deleted without a shell on the machine.

Volumes are measured only when the free space has changed by a step that shrinks with it. A writer
that is too fast for that is killed by its I/O counters, which leaves space for the store.
"""

from __future__ import annotations

import asyncio
from collections import deque
from contextlib import suppress
from typing import TYPE_CHECKING, Final, NamedTuple

import msgspec
import structlog

from decube.agent.full_disk.fast_writers import find_fast_writer, kill_processes, read_written_bytes
from decube.agent.full_disk.growth import DiskSample, find_filling_volumes
from decube.agent.node_state.problems import VOLUMES_DEGRADED, NodeProblemType
from decube.agent.pods.termination import PodKillRequest
from decube.agent.volumes.directories import LocalVolumeDirectoryStore
from decube.agent.volumes.sources import is_volume_read_only, pod_volumes_using_pvc
from decube.kit.disk_reserve import Disk, Space, read_disk, reclaim_space
from decube.kit.errors import DecubeError, Exhausted
from decube.kit.files import replace_file_durably
from decube.kit.tasks import run_all, wait_at_most
from decube.kit.text import format_size
from decube.kube.local_volumes import FILLS_DISK, FILLS_DISK_REASON
from decube.kube.metadata import controller_of, name_of, namespace_of, uid_of
from decube.kube.pods import has_critical_priority

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable
    from pathlib import Path

    from decube.agent.node_state.problems import NodeProblemTracker
    from decube.agent.pods.manager import PodManager
    from decube.kube.api import Pod

HELD_VOLUMES_FILE: Final = "held-volumes.json"
_PROBLEM: Final = NodeProblemType(VOLUMES_DEGRADED, FILLS_DISK_REASON)
_BYTES_PER_S_MAX: Final = 2 << 30
"""The free space is read before a writer of this speed could reach the reserve."""
_INTERVAL_S_MIN, _INTERVAL_S_MAX = 0.1, 5.0
_RACE_S: Final = 2.0
"""I/O counters are read if the floor is this near, and a writer is killed at a quarter of it."""
_RACE_BYTES_MIN: Final = 1 << 20
_SAMPLES_MAX: Final = 64
_LONG_LOSS, _SHORT_LOSS = 1 / 4, 1 / 100
"""The parts of the eviction threshold whose loss a volume must explain."""
_STOP: Final = PodKillRequest("Evicted", "", grace_s_max=1.0, is_eviction=True)
_log = structlog.get_logger("decube.agent")


class _Hold(msgspec.Struct, frozen=True):
    """The claim of a held volume as `NAMESPACE/NAME`, and the pods that were stopped for it."""

    claim: str
    size_bytes: int
    pods: tuple[str, ...]


class _Measurement(NamedTuple):
    free: Space
    volumes: dict[str, Space]


class FullDiskGuard:
    """Watches the disk of a node's local volumes."""

    def __init__(
        self,
        data: Path,
        pods: PodManager,
        problems: NodeProblemTracker,
        remove_images: Callable[[], Awaitable[None]],
    ) -> None:
        self._data, self._directory = data, data / "storage"
        self._storage = LocalVolumeDirectoryStore(data)
        self._pods, self._problems, self._remove_images = pods, problems, remove_images
        self._measurements: deque[_Measurement] = deque(maxlen=_SAMPLES_MAX)
        self._is_due = asyncio.Event()
        self._lock = asyncio.Lock()
        self._waiting: set[str] = set()
        """The uids of the pods that could not start with a held volume."""
        self._held: dict[str, _Hold] = {}
        with suppress(OSError, ValueError):
            content = (data / HELD_VOLUMES_FILE).read_bytes()
            self._held = msgspec.json.decode(content, type=dict[str, _Hold])

    @property
    def holds_volumes(self) -> bool:
        """Whether held volumes explain a shortage on the disk of the agent's data directory."""
        return bool(self._held) and self._shares_disk_with_agent()

    def require_unheld_volumes(self, pod: Pod) -> None:
        """Raise `Exhausted` if a controller's pod would go on filling the disk."""
        if controller_of(pod) is None or has_critical_priority(pod):
            return
        for hold in self._held.values():
            if _writes_to(pod, hold.claim):
                self._waiting.add(uid_of(pod))
                raise Exhausted(self._describe_for_pod(hold))

    async def run(self) -> None:
        """Watch the disk until cancelled."""
        self._report()
        await run_all(self._watch_free_space(), self._check_when_due())

    async def stop_growing_volumes(self, *, has_alternative: bool) -> None:
        """Before an eviction, hold the volumes that fill the disk, if any.

        Unless an eviction would free much, it is enough that a volume has grown last.
        """
        if self._shares_disk_with_agent():
            await self._check(_LONG_LOSS if has_alternative else _SHORT_LOSS)

    def _shares_disk_with_agent(self) -> bool:
        return read_disk(self._directory).device == read_disk(self._data).device

    async def _watch_free_space(self) -> None:
        loop, written = asyncio.get_running_loop(), dict[str, int]()
        before, before_s = read_disk(self._directory), loop.time()
        while True:
            disk, now_s = read_disk(self._directory), loop.time()
            loss_bytes = before.free.size_bytes - disk.free.size_bytes
            written = await self._stop_fast_writer(disk, loss_bytes, now_s - before_s, written)
            self._release_volumes(disk)
            if self._needs_measurement(disk):
                self._is_due.set()
            before, before_s = disk, now_s
            spare_s = (disk.free.size_bytes - disk.reserve.size_bytes) / _BYTES_PER_S_MAX
            await asyncio.sleep(min(max(spare_s, _INTERVAL_S_MIN), _INTERVAL_S_MAX))

    async def _stop_fast_writer(
        self, disk: Disk, loss_bytes: int, elapsed_s: float, before: dict[str, int]
    ) -> dict[str, int]:
        """Return the I/O counters of the pods, while the disk races towards its floor."""
        left_bytes = disk.free.size_bytes - disk.eviction_threshold.size_bytes // 2
        if (
            loss_bytes < _RACE_BYTES_MIN
            or (left_s := elapsed_s * left_bytes / loss_bytes) > _RACE_S
        ):
            return {}
        admitted = {uid_of(pod) for pod in self._pods.list_admitted_pods()}
        pods = {uid_of(pod): pod for pod in self._pods.list_non_static_pods()}
        written = await asyncio.to_thread(read_written_bytes, admitted & pods.keys())
        is_urgent = left_s <= _RACE_S / 4 and disk.free.size_bytes < disk.reserve.size_bytes
        uid = find_fast_writer(before, written, loss_bytes) if is_urgent else ""
        if uid and not has_critical_priority(pod := pods[uid]):
            claims = self._read_claims()
            holds = {
                name: _Hold(claim, 0, (name_of(pod),))
                for name, claim in claims.items()
                if _writes_to(pod, claim)
            }
            message = "; ".join(map(self._describe_for_pod, holds.values()))
            message = message or "The node was low on resource: ephemeral-storage, which it filled."
            self._pods.kill_pod(pod, _STOP._replace(message=message, grace_s_max=0.0))
            kill_processes(uid)
            self._set_held(holds | self._held)
        return written

    def _needs_measurement(self, disk: Disk) -> bool:
        if not self._measurements:
            return True
        last = self._measurements[-1].free
        for index, threshold in enumerate(disk.eviction_threshold):
            headroom = disk.free[index] - _stop_line(disk)[index]
            step = max(headroom / 4, threshold * _SHORT_LOSS)
            if threshold and abs(disk.free[index] - last[index]) >= step:
                return True
        return False

    async def _check_when_due(self) -> None:
        loop = asyncio.get_running_loop()
        while await self._is_due.wait():
            self._is_due.clear()
            began_s = loop.time()
            await self._check(_LONG_LOSS)
            await asyncio.sleep(loop.time() - began_s)  # Measuring takes at most half of a core.

    async def _check(self, loss_part: float) -> None:
        """Measure the volumes, and stop those that have brought the disk below the line."""
        async with self._lock:
            if self._needs_measurement(read_disk(self._directory)):
                self._measurements.append(await asyncio.to_thread(self._measure))
            if not (filling := set(filter(self._is_news, self._find_filling(loss_part)))):
                return
            while self._is_low() and await reclaim_space(self._directory):
                pass
            if self._is_low():
                with suppress(DecubeError):
                    await wait_at_most(self._remove_images(), _INTERVAL_S_MAX)
            if self._is_low():
                self._hold(filling)

    def _measure(self) -> _Measurement:
        device, volumes = read_disk(self._directory).device, {}
        for name in self._storage.volume_names():
            is_image = self._storage.images.is_image(name)
            if is_image or read_disk(self._storage.path(name)).device == device:
                with suppress(OSError):  # The monitor of disk images reports one that has failed.
                    volumes[name] = self._storage.usage(name)
        return _Measurement(read_disk(self._directory).free, volumes)

    def _is_low(self) -> bool:
        disk = read_disk(self._directory)
        return _is_below(disk.free, _stop_line(disk))

    def _find_filling(self, loss_part: float) -> set[str]:
        disk, filling = read_disk(self._directory), set[str]()
        for index, threshold in enumerate(disk.eviction_threshold):
            if disk.free[index] >= _stop_line(disk)[index]:
                continue
            samples = [
                DiskSample(free[index], {name: used[index] for name, used in volumes.items()})
                for free, volumes in (_Measurement(disk.total, {}), *self._measurements)
            ]
            filling.update(find_filling_volumes(samples, max(round(threshold * loss_part), 1)))
        return filling

    def _is_news(self, volume: str) -> bool:
        return volume not in self._held or self._size_of(volume) > self._held[volume].size_bytes

    def _running_writers(self, claim: str) -> list[Pod]:
        return [
            worker.pod
            for worker in self._pods.list_pod_workers()
            if worker.is_active and not worker.is_static and _writes_to(worker.pod, claim)
            if not has_critical_priority(worker.pod) and uid_of(worker.pod) not in self._waiting
        ]

    def _size_of(self, volume: str) -> int:
        return self._measurements[-1].volumes[volume].size_bytes

    def _hold(self, volumes: set[str]) -> None:
        held, claims = dict(self._held), self._read_claims()
        for name in volumes:
            claim = claims.get(name, name)
            writers = self._running_writers(claim)
            earlier = held[name].pods if name in held else ()
            pods = tuple(map(name_of, writers)) or earlier
            held[name] = hold = _Hold(claim, self._size_of(name), pods)
            for pod in writers:
                self._pods.kill_pod(pod, _STOP._replace(message=self._describe_for_pod(hold)))
        self._set_held(held)

    def _release_volumes(self, disk: Disk) -> None:
        if self._held:
            is_short = _is_below(disk.free, disk.reserve)
            exists = set(filter(self._storage.exists, self._held))
            self._set_held({name: self._held[name] for name in exists if is_short})

    def _set_held(self, held: dict[str, _Hold]) -> None:
        if held == self._held:
            return
        if not self._held.keys() <= held.keys():
            self._waiting.clear()
        self._held = held
        self._report()
        try:
            replace_file_durably(self._data / HELD_VOLUMES_FILE, msgspec.json.encode(held))
        except OSError as error:  # After a restart, the volumes are found again when they grow.
            _log.warning("cannot record the volumes that fill the disk", error=str(error))

    def _read_claims(self) -> dict[str, str]:
        names = self._storage.volume_names()
        records = {name: self._storage.read_volume_metadata(name) for name in names}
        return {name: record.claim for name, record in records.items() if record and record.claim}

    def _describe_for_pod(self, hold: _Hold) -> str:
        return f"the volume {hold.claim} {FILLS_DISK} of its node, {self._describe_need()}"

    def _describe_need(self) -> str:
        disk = read_disk(self._directory)
        is_of_inodes = disk.free.inodes < disk.reserve.inodes
        need = f"{disk.reserve.inodes:,} inodes" if is_of_inodes else format_size(disk.reserve[0])
        return f"and its pods start again when {need} are free"

    def _report(self) -> None:
        details = {}
        for name, hold in self._held.items():
            size = f" with {format_size(hold.size_bytes)}" if hold.size_bytes else ""
            stopped = f"; the node has stopped {', '.join(hold.pods)}" if hold.pods else ""
            details[f"volume {hold.claim}"] = (
                f"{FILLS_DISK}{size} in {self._storage.path(name)}{stopped}, "
                f"{self._describe_need()}"
            )
        self._problems.report_or_clear_problem_with_details(_PROBLEM, details)


def _stop_line(disk: Disk) -> Space:
    """Return a level that backups and restores do not reach, and that precedes evictions."""
    pairs = zip(disk.eviction_threshold, disk.reserve, strict=True)
    return Space(*((threshold + reserve) // 2 for threshold, reserve in pairs))


def _is_below(free: Space, level: Space) -> bool:
    return free.size_bytes < level.size_bytes or free.inodes < level.inodes


def _writes_to(pod: Pod, claim: str) -> bool:
    namespace, _, name = claim.partition("/")
    volumes = pod_volumes_using_pvc(pod, name) if namespace_of(pod) == namespace else ()
    return not all(map(is_volume_read_only, volumes))
