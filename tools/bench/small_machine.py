"""Memory of a whole cluster on one machine: server, agent, containerd and its shims."""

from __future__ import annotations

import os
import time
from collections import defaultdict
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

from tests.support.nodes.agent import cluster_of_one

from tools.bench.figures import MET, MISSED, Section

if TYPE_CHECKING:
    from collections.abc import Mapping

    from tools.bench.figures import Bench

TITLE = "A small machine"
PODS = 20
MEMORY_MB_MAX = 256
SETTLE_S = 15.0
ABOUT = f"""\
The small machine runs a server, an agent and containerd with {PODS} pods. Memory is the
proportional set size (PSS) of all its processes outside the pods, so a shared page counts once."""


def measure(bench: Bench) -> Section:
    """Measure the programs in a network of their own. Needs root and a container runtime."""
    directory = bench.directory / "small-machine"
    directory.mkdir()
    names = [f"web-{number}" for number in range(PODS)]
    with cluster_of_one(directory) as server:
        server.wait_for_ready_node()
        for name in names:
            server.run_pod(name)
            server.wait_for_ready_pods(name)
        time.sleep(SETTLE_S)  # noqa: TID251 - until the programs have freed their memory
        megabytes = _megabytes_in_network({server.pid: "server", server.agents[0].pid: "agent"})
    return section(megabytes)


def section(megabytes: Mapping[str, float]) -> Section:
    """Format the results."""
    total = round(sum(megabytes.values()))
    target = f"{MEMORY_MB_MAX} MB: {MET if total <= MEMORY_MB_MAX else MISSED}"
    shares = ", ".join(f"{name} {used:.0f}" for name, used in megabytes.items())
    lines = [
        f"- small machine with {PODS} pods: {total:,} MB (target: {target})",
        f"- of which, in MB: {shares}",
    ]
    return Section(TITLE, ABOUT, lines=lines)


def _megabytes_in_network(names: Mapping[int, str]) -> dict[str, float]:
    """Return the PSS of the other processes in this thread's network namespace, by program.

    Shims detach from containerd, so a tree of processes would miss them. Pods have own namespaces.
    """
    network = Path("/proc/thread-self/ns/net").readlink()
    megabytes: dict[str, float] = defaultdict(float)
    for process in Path("/proc").glob("[0-9]*"):
        pid = int(process.name)
        with suppress(FileNotFoundError, ProcessLookupError, PermissionError):  # not one of ours
            if pid != os.getpid() and (process / "ns" / "net").readlink() == network:
                name = names.get(pid) or (process / "comm").read_text().strip()
                kib = (process / "smaps_rollup").read_text().partition("\nPss:")[2].split()[0]
                megabytes[name] += int(kib) * 1024 / 1e6
    return dict(megabytes)
