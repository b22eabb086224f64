"""The copy of a sized volume takes every round that has fitted into that volume."""

from __future__ import annotations

import os
import shutil
from contextlib import closing
from typing import TYPE_CHECKING, Any

import msgspec
from tests.support.nodes.disks import image_store

from decube.agent.backups.settling import NOTHING_SETTLED
from decube.agent.backups.tree_changes import OPEN_DIRECTORY
from decube.agent.replicas.blocks import new_key
from decube.agent.replicas.finder import ChangeFinder, CopyManifest
from decube.agent.replicas.journal import CopyJournal, NodeTime
from decube.agent.replicas.target import enlarge_full_copy
from decube.kube.local_volumes import VolumeDirectoryState, new_local_volume_metadata
from decube.kube.volume_kinds import VolumeKind
from decube.replicas.protocol import CopiedVolume

if TYPE_CHECKING:
    from pathlib import Path

VOLUME = CopiedVolume("data", "source", "copy", "1")
LIMIT_BYTES = 256 << 20
COPY: Any = {
    "metadata": new_local_volume_metadata(
        "b", "copy", VolumeDirectoryState.PRESENT, kind=VolumeKind.SIZED
    ),
    "spec": {"capacity": {"storage": str(LIMIT_BYTES)}},
}


def send_round(name: str, finder: ChangeFinder, source: Path, journal: CopyJournal) -> None:
    top = os.open(source, OPEN_DIRECTORY)
    try:
        for change in filter(None, finder.changes(top, NOTHING_SETTLED)):
            journal.add(VOLUME, name, msgspec.msgpack.encode([change]))
    finally:
        os.close(top)
    journal.end_pass()
    journal.commit(name, NodeTime.now())


def test_a_large_file_can_move_to_another_directory(tmp_path: Path) -> None:
    """It arrived before its old name went. That round never fitted, and no failover could end."""
    source, copy = tmp_path / "source", tmp_path / "data" / "storage" / "copy"
    for directory in (source / "done", source / "uploads", copy.parent):
        directory.mkdir(parents=True)
    with image_store(tmp_path / "data") as images:
        images.create(copy, LIMIT_BYTES)
        tops = {VOLUME: copy.resolve()}
        with (
            closing(CopyJournal(tmp_path, tops, lambda _: enlarge_full_copy(images, COPY))) as log,
            closing(ChangeFinder(new_key(), CopyManifest())) as finder,
        ):
            log.recover()
            content = b"x" * (shutil.disk_usage(copy).free * 6 // 10)
            (file := source / "uploads" / "video").write_bytes(content)
            send_round("1", finder, source, log)
            file.rename(source / "done" / "video")
            send_round("2", finder, source, log)
        assert (copy / "done" / "video").read_bytes() == content
        assert not any((copy / "uploads").iterdir())
        assert not enlarge_full_copy(images, COPY)
