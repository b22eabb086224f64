"""The pause and the disk space of a backup of one SQLite database under writes.

    .venv/bin/python -m tools.bench.backup_pause DIRECTORY [--gigabytes 1 10] [--kind growing]

It needs root, containerd and restic, and twice the largest size in DIRECTORY, whose file system it
measures. One large file that is written at random is the worst case.
"""

from __future__ import annotations

import argparse
import os
import shutil
import tempfile
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from tests.support.nodes.agent import cluster_of_one
from tests.support.orchestrator.backups import restic_on_path
from tests.support.orchestrator.busy_volumes import Namespace

_ROW_BYTES = 1_000_000
# It commits up to 200 times a second, and its frequent checkpoints keep the large file changing.
# Its rows are alike, so that the repository stays small.
_WRITER = """
/usr/bin/python3 - <<END
import os, random, sqlite3, time
db, row = sqlite3.connect("/data/app.db", isolation_level=None), os.urandom(1000) * 1000
db.executescript("pragma journal_mode=off; create table rows(content); begin")
db.executemany("insert into rows values (?)", ([row] for _ in range({rows})))
db.commit()
db.executescript("pragma journal_mode=wal; pragma synchronous=normal")
open("/data/ready", "w").close()
while not time.sleep(0.005):
    with db.blobopen("rows", "content", random.randint(1, {rows})) as blob:
        blob.seek(random.randrange(len(row) - 100))
        blob.write(os.urandom(100))
    if random.random() < 0.05:  # The commit of a blob starts no checkpoint by itself.
        db.execute("pragma wal_checkpoint").fetchall()
END
"""


def main() -> None:
    """Print a line for each backup."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("directory", type=Path)
    parser.add_argument("--gigabytes", type=float, nargs="+", default=[1, 10])
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--kind", choices=["directory", "growing"], default="directory")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory(dir=options.directory) as name:
        directory = Path(name)
        with restic_on_path(directory), cluster_of_one(directory) as cluster:
            for number, gigabytes in enumerate(options.gigabytes):
                namespace = Namespace(cluster, f"size-{number}")
                namespace.add_claims("data", kind=options.kind)
                _measure(namespace, gigabytes, options.rounds)


def _measure(namespace: Namespace, gigabytes: float, rounds: int) -> None:
    script = _WRITER.format(rows=round(gigabytes * 1e9 / _ROW_BYTES))
    ready = {"exec": {"command": ["test", "-e", "/data/ready"]}}
    namespace.add_pod("db", script, ["data"], has_host_programs=True, readinessProbe=ready)
    namespace.wait_until_ready("db")
    files = namespace.files("data")
    for _ in range(rounds):
        free_bytes = [shutil.disk_usage(files.parent).free]
        with ThreadPoolExecutor(1) as thread:
            running = thread.submit(namespace.backups.run, "create")
            while not running.done():
                free_bytes.append(shutil.disk_usage(files.parent).free)
                threading.Event().wait(0.1)
        (volume,) = running.result()["volumes"]
        print(
            f"{gigabytes:g} GB: pause {volume['pause_s']:.2f} s, "
            f"copied {volume['copied_bytes'] / 1e9:.2f} GB, "
            f"free space fell by at most {(free_bytes[0] - min(free_bytes)) / 1e9:.2f} GB, "
            f"load average {os.getloadavg()[0]:.1f}",
            flush=True,
        )
    namespace.kubectl("delete", "pod", "db")
    (files / "app.db").unlink()


if __name__ == "__main__":
    main()
