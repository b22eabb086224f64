"""The CPU time of a server whose data is in a TiKV cluster."""

from __future__ import annotations

import subprocess
from contextlib import contextmanager
from typing import TYPE_CHECKING, Final

from tools.bench import processes
from tools.bench.figures import Bench, Row, Section
from tools.bench.kubernetes import PHASES, in_turn

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from tools.bench.processes import Server

ABOUT: Final = """\
Kubernetes' load, as above, on `store.backend: tikv`. The cluster is the stand-in of the tests,
which keeps its data in memory. Its CPU time is not included, and the rates are those of the
stand-in: only the CPU time of DeCube is comparable."""
CPU_TARGET: Final = 1.0


@contextmanager
def on_tikv(directory: Path) -> Iterator[Server]:
    """Run `decube up` on a new stand-in."""
    with subprocess.Popen(
        [str(processes.PEERS / "tikv")], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    ) as cluster:
        try:
            address = cluster.stdout.readline().strip() if cluster.stdout else ""
            backend = {"DECUBE_STORE_BACKEND": "tikv", "DECUBE_STORE_ENDPOINTS": address}
            with processes.decube(directory, **backend) as server:
                yield server
        finally:
            cluster.kill()


def measure(bench: Bench) -> Section:
    """Measure etcd and the server in turn."""
    section = Section("A store in a TiKV cluster", ABOUT)
    medians = in_turn(bench, {"etcd": processes.etcd, "tikv": on_tikv})
    for phase, name, *_ in PHASES:
        peer, own = medians["etcd"][phase], medians["tikv"][phase]
        section.rows.append(Row(name, processes.ETCD, peer, own, cpu_target=CPU_TARGET))
    return section
