"""A node keeps a deleted volume for its time, and purges the oldest ones first."""

from __future__ import annotations

import subprocess
from datetime import UTC, datetime
from typing import TYPE_CHECKING, cast

import pytest

from decube.agent.volumes.directories import LocalVolumeDirectoryStore
from decube.agent.volumes.trash import VolumeTrash, volumes_beyond_limits
from decube.kit.clock import ManualClock
from decube.kit.disk_reserve import read_disk
from decube.kube.deleted_volumes import KEEP_S
from decube.kube.deleted_volumes.deletions import ClaimDeletion
from decube.kube.local_volumes import OnDiskVolumeRecord, TrashEntry

if TYPE_CHECKING:
    from pathlib import Path

    from decube.agent.events import NodeEventRecorder

RECORD = OnDiskVolumeRecord(generation=2, claim="shop/data", capacity="1Gi")
GIB = 1 << 30


class Events(list[str]):
    def record_node_event(self, _reason: str, message: str, *, is_warning: bool) -> None:
        assert is_warning
        self.append(message)

    def record_namespace_warning(self, name: str, _uid: str, _reason: str, message: str) -> None:
        self.append(f"{name}: {message}")


class Node:
    """The storage of a node, and the trash of an agent that has just started."""

    def __init__(self, directory: Path, year: int = 2026) -> None:
        self.clock, self.events = ManualClock(datetime(year, 1, 1, tzinfo=UTC)), Events()
        self.storage = LocalVolumeDirectoryStore(directory)
        self.trash = VolumeTrash(self.storage, cast("NodeEventRecorder", self.events), self.clock)

    async def delete(self, name: str) -> None:
        self.storage.create(name)
        (self.storage.path(name) / "file").write_text(name)
        await self.trash.add(name, RECORD, ClaimDeletion(namespace_uid="1"), KEEP_S)

    async def files_after(self, duration_s: float) -> set[str]:
        await self.trash.rescan()
        await self.clock.advance(duration_s)
        await self.trash.purge_due_volumes()
        return {file.read_text() for file in self.storage.root.rglob("file")}


@pytest.fixture(autouse=True)
def _no_reserve(monkeypatch: pytest.MonkeyPatch) -> None:
    """Allow for a disk that is nearly full."""
    for limit in ("_EVICTION_FRACTION", "_EVICTION_INODES_FRACTION", "_MARGIN_FRACTION"):
        monkeypatch.setattr(f"decube.kit.disk_reserve.{limit}", 0.0)


async def test_a_volume_expires_by_running_time_and_not_by_the_date(tmp_path: Path) -> None:
    node = Node(tmp_path)
    await node.delete("a")
    assert await node.files_after(KEEP_S - 100) == {"a"}
    wrong_clock = Node(tmp_path, year=2040)
    assert await wrong_clock.files_after(99) == {"a"}
    assert await wrong_clock.files_after(1) == set()
    assert wrong_clock.events == []


async def test_a_volume_with_a_damaged_entry_gets_the_whole_time(tmp_path: Path) -> None:
    await Node(tmp_path).delete("a")
    (tmp_path / "storage-records" / "_deleted.a.json").write_text("{")
    node = Node(tmp_path)
    assert await node.files_after(KEEP_S - 1) == {"a"}
    await node.trash.take_back("a")
    assert (node.storage.path("a") / "file").exists()


async def test_a_volume_returns_with_its_generation(tmp_path: Path) -> None:
    node = Node(tmp_path)
    await node.delete("a")
    assert node.storage.volume_names() == set()
    await node.trash.take_back("a")
    assert await node.files_after(2 * KEEP_S) == {"a"}
    assert node.storage.read_volume_metadata("a") == RECORD


async def test_the_oldest_volume_makes_room_with_an_event(tmp_path: Path) -> None:
    node, device = Node(tmp_path), read_disk(tmp_path).device
    for name in ("old", "new"):
        await node.delete(name)
        await node.files_after(1)
    assert not await node.trash.reclaim(device + 1, 0)
    assert await node.trash.reclaim(device, 0)
    assert await node.files_after(0) == {"new"}
    for_node, for_namespace = node.events
    assert "old of the claim shop/data was purged before it expired" in for_node
    assert for_namespace.startswith("shop: The deleted volume old was purged")


async def test_a_low_disk_purges_without_a_request(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    node = Node(tmp_path)
    await node.delete("a")
    monkeypatch.setattr("decube.kit.disk_reserve._EVICTION_FRACTION", 1.0)
    monkeypatch.setattr("decube.kit.disk_reserve._EVICTION_BYTES_MAX", 1 << 60)
    assert await node.files_after(1) == set()


async def test_a_volume_with_very_deep_directories_is_purged(tmp_path: Path) -> None:
    """A `RecursionError` ended the management of all volumes of the node, again and again."""
    node = Node(tmp_path)
    await node.delete("a")
    deep = node.storage.root / "_deleted.a" / ("d/" * 1200)
    subprocess.run(["mkdir", "-p", deep], check=True)  # noqa: ASYNC221
    await node.trash.purge("a")
    assert list(node.storage.root.iterdir()) == []


def entries(namespace: str, count: int, size_bytes: int, quota_bytes: int = 0) -> list[TrashEntry]:
    deletion = ClaimDeletion(namespace_uid=namespace, quota_bytes=quota_bytes)
    now = datetime(2026, 1, 1, tzinfo=UTC)
    return [
        TrashEntry(f"{namespace}-{age}", now, -age, KEEP_S, RECORD, deletion, size_bytes)
        for age in range(count)
    ]


@pytest.mark.parametrize(
    ("deleted", "purged"),
    [
        (entries("a", 502, 0) + entries("b", 500, GIB), {"a-500", "a-501"}),
        (entries("a", 7, GIB, 2 * GIB) + entries("b", 7, GIB // 2, 2 * GIB), {"a-6"}),
        (entries("a", 2, 100 * GIB, 2 * GIB), set()),  # All that the quota has admitted.
    ],
    ids=["count", "quota", "beyond-capacity"],
)
def test_a_namespace_displaces_only_its_own(deleted: list[TrashEntry], purged: set[str]) -> None:
    assert dict(volumes_beyond_limits(deleted)).keys() == purged
