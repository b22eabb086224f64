"""Writes to a disk image and to the copies of two volumes until its machine stops.

It runs in the emulated machine, and acknowledges each step with a file in a shared directory.
"""

from __future__ import annotations

import sqlite3
import sys
import tempfile
from contextlib import ExitStack, closing
from itertools import count
from pathlib import Path
from random import Random  # noqa: TID251 - with a seed
from typing import Final

from tests.unit.backups.test_trees import change_something, describe
from tests.unit.replicas.test_copies import Pair

from decube.agent.disk_images.store import DiskImageStore

VOLUME: Final = "ledger"
UNSYNCED: Final = "unsynced"
"""A file that gets one byte in each step, and is never synced."""


def write(disk: Path, shared: Path) -> None:
    volume, chance = disk / "storage" / VOLUME, Random(1)  # noqa: S311 - not for secrets
    volume.parent.mkdir()
    DiskImageStore(disk).create(volume, 512 << 20)
    pair = Pair(Path(tempfile.mkdtemp()), disk, ExitStack())
    with closing(sqlite3.connect(volume / "db", autocommit=True)) as database:
        database.execute("PRAGMA journal_mode = WAL")
        database.execute("PRAGMA synchronous = FULL")
        database.execute("CREATE TABLE steps (number INTEGER PRIMARY KEY, padding BLOB)")
        for step in count():
            for _ in range(12):
                change_something(chance.choice(pair.sources), chance)
            (shared / f"sources-{step}").write_text(ascii(list(map(describe, pair.sources))))
            pair.run_round()
            database.execute("INSERT INTO steps VALUES (?, randomblob(50000))", (step,))
            with (disk / UNSYNCED).open("a") as unsynced:
                unsynced.write("x")
            (shared / f"done-{step}").touch()


if __name__ == "__main__":
    write(*map(Path, sys.argv[1:]))
