"""`decube backups create` of a large volume, compared with restic alone."""

from __future__ import annotations

import os
import shutil
import statistics
import subprocess
import time
from collections import defaultdict
from typing import TYPE_CHECKING

from tests.integration.backups.test_volumes import Application
from tests.support.nodes.agent import cluster_of_one
from tests.support.orchestrator.backups import restic_on_path
from tests.support.tools import require

from tools.bench.figures import Figure, Section, verdict
from tools.servers import DECUBE

if TYPE_CHECKING:
    from pathlib import Path

    from tools.bench.figures import Bench

TITLE = "Backups of applications"
FILES, FILE_BYTES = 200, 10_000_000
FIRST_RATIO_MAX, SECOND_RATIO_MAX = 1.2, 0.1
ABOUT = """\
A pod's volume has {size:g} GB in {files} files; half of each is random, and half is text. The time
is that of the whole command, with the namespace's objects, from an agent through a server on the
same machine into a directory. restic alone has its defaults, and writes to a repository on the
same disk that exists already. Each round starts with empty repositories. Repeat it as root with
`.venv/bin/python -m tools.bench --only backups`."""


def measure(bench: Bench) -> Section:
    """Back up the same files twice with each program. Needs root, containerd and restic."""
    (directory := bench.directory / "backups").mkdir()
    count, loads = bench.sized(FILES), []
    times: defaultdict[str, list[float]] = defaultdict(list)
    with restic_on_path(directory), cluster_of_one(directory) as cluster:
        for number in range(bench.rounds):
            app = Application(cluster, f"round-{number}").start()
            _fill(files := app.files(), count)
            home = directory / "alone"
            restic = [require("restic"), "--quiet", "--repo", home / "repository"]
            _timed([*restic, "init"], home)
            own = ["backups", "create", "-n", app.namespace, "--kubeconfig", cluster.kubeconfig]
            commands = {"restic": [*restic, "backup", files], "own": [DECUBE, *own]}
            for name in sorted(commands, reverse=bool(number % 2)):
                for turn in ("first", "second"):
                    times[f"{name} {turn}"].append(_timed(commands[name], home))
                loads.append(os.getloadavg()[0])
            for path in (home, app.repository()):
                shutil.rmtree(path)
            for file in files.iterdir():
                file.unlink()
    median = {name: statistics.median(values) for name, values in times.items()}
    share = median["own second"] / median["own first"]
    figures = [
        Figure("first backup", "s", median["restic first"], median["own first"], FIRST_RATIO_MAX),
        Figure("unchanged second backup", "s", median["restic second"], median["own second"], None),
    ]
    lines = [
        f"- the second backup takes {share:.3f} of the first: {verdict(SECOND_RATIO_MAX, share)}",
        f"- load average of the machine, with the benchmark: {min(loads):.1f} to {max(loads):.1f}",
    ]
    about = ABOUT.format(size=count * FILE_BYTES / 1e9, files=count)
    return Section(TITLE, about, peer="restic", figures=figures, lines=lines)


def _fill(directory: Path, count: int) -> None:
    """No two blocks are equal, so nothing is deduplicated."""
    for number in range(count):
        text = os.urandom(FILE_BYTES // 4).hex().encode()
        (directory / str(number)).write_bytes(os.urandom(FILE_BYTES // 2) + text)


def _timed(command: list[str | Path], home: Path) -> float:
    variables = {"HOME": str(home), "RESTIC_PASSWORD": "of-no-worth", "PATH": os.environ["PATH"]}
    os.sync()
    began_s = time.monotonic()
    subprocess.run(command, env=variables, check=True, capture_output=True)
    return time.monotonic() - began_s
