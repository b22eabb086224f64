"""Databases on a disk image, compared with a plain directory; and the time of a snapshot."""

from __future__ import annotations

import os
import re
import shutil
import sqlite3
import statistics
import subprocess
import tempfile
import time
from collections import defaultdict
from contextlib import ExitStack, closing, contextmanager
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from tests.support.nodes.disks import image_store
from tests.support.tools import require

from decube.agent.disk_images.extents import read_extents
from decube.agent.disk_images.loop_devices import opened
from decube.agent.mounts import bind_mount_file_descriptor, filesystem_type, unmount
from tools.bench.figures import Section, amount, table, verdict

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from decube.agent.disk_images.store import DiskImageStore
    from tools.bench.figures import Bench

TITLE = "Volumes with limits and snapshots"
RATIO_MIN = 0.8
LOAD_S, QUICK_LOAD_S = 4, 1
FILES, SCATTERED_WRITES = 100_000, 50_000
ABOUT = """\
The same database runs in a directory on {filesystem}, and in a disk image on that disk, in
alternating rounds of {load_s} s. Each commit is synced. "After a snapshot", each round begins with
a new one, so the first write to a block is a copy. The load average before the run was {busy:.0f};
each loop device adds a wait for a CPU. Repeat it as root, with Debian's PostgreSQL:
`.venv/bin/python -m tools.bench --only volumes`."""


def measure(bench: Bench) -> Section:
    """Run pgbench and SQLite in both places. Needs root, xfsprogs and PostgreSQL."""
    (data := bench.directory / "volumes").mkdir()
    load_s = QUICK_LOAD_S if bench.quick else LOAD_S
    about = ABOUT.format(filesystem=filesystem_type(data), load_s=load_s, busy=os.getloadavg()[0])
    with image_store(data) as store:
        lines = [*_compare(store, bench.rounds, load_s), "", *_time_snapshots(store, bench)]
    shutil.rmtree(data)
    return Section(TITLE, about, lines=lines)


def _compare(store: DiskImageStore, rounds: int, load_s: int) -> list[str]:
    (plain := store.root.parent / "plain").mkdir()
    store.create(image := store.root.parent / "image", None)
    loads: dict[str, Callable[[Path], float]] = {
        "pgbench, 1 client": partial(_pgbench, 1, load_s),
        "pgbench, 8 clients": partial(_pgbench, 8, load_s),
        "SQLite in WAL mode": partial(_sqlite, load_s),
    }
    rates: defaultdict[tuple[str, Path], list[float]] = defaultdict(list)
    with ExitStack() as stack:
        places = [stack.enter_context(_postgres(top)) for top in (plain, image)]
        for phase in ("", ", after a snapshot"):
            for number in range(rounds):
                if phase:
                    store.take_snapshots({image.name: f"round-{number}"})
                for name, load in loads.items():
                    for place in places:
                        rates[name + phase, place].append(load(place))
    rows = []
    for name in dict.fromkeys(name for name, _ in rates):
        peer, own = (statistics.median(rates[name, place]) for place in places)
        result = verdict(RATIO_MIN, own / peer, at_least=True)
        rows.append((name, amount(peer), amount(own), f"**{own / peer:.2f}x**", result))
    return table(("commits a second", "directory", "disk image", "ratio", "target"), rows)


@contextmanager
def _postgres(top: Path) -> Iterator[Path]:
    """Run a server, and yield the directory as its user can reach it, like that of a container."""
    with tempfile.TemporaryDirectory() as name, opened(top) as descriptor:
        bind_mount_file_descriptor(descriptor, place := Path(name), is_private=True)
        try:
            place.chmod(0o777)
            _run("initdb", "--no-sync", place / "db")
            control = ("pg_ctl", "--wait", "-D", place / "db", "-l", place / "log")
            _run(*control, "-o", f"-k {place} -h ''", "start")
            try:
                _run("pgbench", "-h", place, "--initialize", "--scale=10", "postgres")
                yield place
            finally:
                _run(*control, "--mode=immediate", "stop")
        finally:
            unmount(place)


def _run(program: str, *arguments: str | Path) -> str:
    command = [require("PostgreSQL").with_name(program), *arguments]
    return subprocess.check_output(
        command, user="postgres", group="postgres", cwd="/", text=True, stderr=subprocess.STDOUT
    )


def _pgbench(clients: int, load_s: int, place: Path) -> float:
    output = _run("pgbench", "-h", place, "-n", f"-T{load_s}", f"-c{clients}", "postgres")
    return float(re.findall(r"tps = ([0-9.]+)", output)[0])


def _sqlite(load_s: int, place: Path) -> float:
    with closing(sqlite3.connect(place / "sqlite", isolation_level=None)) as database:
        database.executescript("pragma journal_mode=wal; create table if not exists rows(content)")
        database.execute("pragma synchronous=full")
        commits, deadline_s = 0, time.monotonic() + load_s
        while time.monotonic() < deadline_s:
            database.execute("insert into rows values (randomblob(200))")
            commits += 1
    return commits / load_s


def _time_snapshots(store: DiskImageStore, bench: Bench) -> list[str]:
    store.create(top := store.root.parent / "timed", None)
    rows: list[tuple[str, ...]] = []

    def add_row(content: str) -> None:
        store.flush([top.name])
        began_s = time.monotonic()
        store.take_snapshots({top.name: f"timed-{len(rows)}"})
        taken_s = time.monotonic()
        store.create(top.with_name(f"clone-{len(rows)}"), None, f"timed-{len(rows)}")
        times = (amount(1000 * (taken_s - began_s)), amount(1000 * (time.monotonic() - taken_s)))
        with opened(store.file(top.name)) as image:
            rows.append((content, f"{len(read_extents(image)):,}", *times))

    writes, files = bench.sized(SCATTERED_WRITES), bench.sized(FILES)
    with opened(top / "large", os.O_RDWR | os.O_CREAT) as large:
        for _ in range(writes):
            os.write(large, bytes(16_384))
        add_row(f"one file of {writes * 16_384 / 1e6:,.0f} MB")
        for number in range(files):
            (top / str(number)).write_text("small")
        add_row(f"and {files:,} small files")
        for number in range(writes):
            os.pwrite(large, bytes(4096), number * 16_384)
        add_row(f"and {writes:,} scattered overwrites")
    return table(("the volume has", "extents", "snapshot, ms", "clone, ms"), rows)
