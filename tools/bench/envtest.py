"""Start and stop of controller-runtime's envtest, with the real programs and with the stand-ins."""

from __future__ import annotations

import os
import resource
import statistics
import subprocess
from typing import TYPE_CHECKING

from tools.bench.figures import Bench, Figure, Section
from tools.kubernetes_cluster import PROGRAMS
from tools.servers import DECUBE, PEERS

if TYPE_CHECKING:
    from pathlib import Path

_FIGURES = (
    ("`Environment.Start`", 0.33),
    ("`Environment.Stop`", 1.0),
    ("CPU time of both", 1.0),
)


def measure(bench: Bench) -> Section:
    """Start an empty environment a few times with each set of programs."""
    real, own = bench.directory / "envtest-real", bench.directory / "envtest-decube"
    real.mkdir()
    (real / "etcd").symlink_to(PEERS / "server")
    (real / "kube-apiserver").symlink_to(PROGRAMS / "kube-apiserver")
    subprocess.run([DECUBE, "dev", "envtest-assets", own], check=True, stdout=subprocess.DEVNULL)
    rounds = [(_start_and_stop(real), _start_and_stop(own)) for _ in range(bench.rounds)]
    figures = [
        Figure(
            what,
            "s",
            statistics.median(peer[index] for peer, _ in rounds),
            statistics.median(ours[index] for _, ours in rounds),
            target,
        )
        for index, (what, target) in enumerate(_FIGURES)
    ]
    about = "An empty environment of controller-runtime, without controllers."
    return Section("envtest", about, peer="etcd and kube-apiserver 1.34", figures=figures)


def _start_and_stop(assets: Path) -> tuple[float, ...]:
    """Return the values of `_FIGURES` for one environment."""
    before_s = _cpu_s_of_children()
    environment = {**os.environ, "KUBEBUILDER_ASSETS": str(assets)}
    printed = subprocess.check_output([PEERS / "envtest-start"], env=environment, text=True)
    return *map(float, printed.split()), _cpu_s_of_children() - before_s


def _cpu_s_of_children() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime
