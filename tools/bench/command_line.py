"""CPU time of single commands against a running server, beside kubectl and etcdctl."""

from __future__ import annotations

import os
import resource
import statistics
import subprocess
import sys
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import TYPE_CHECKING

from tools.bench.figures import Bench, Section
from tools.bench.planes import KUBECTL
from tools.servers import DECUBE, PEERS, NodeProcess

if TYPE_CHECKING:
    from collections.abc import Mapping

ETCDCTL = PEERS / "etcdctl"
RUNS = 3
TARGET_S = 0.15
FLOOR = "import asyncio, gc, msgspec, pathlib; gc.freeze()"
"""Python with the libraries of the asynchronous clients, and with the same fast exit."""
MANIFEST = "{apiVersion: v1, kind: ConfigMap, metadata: {name: bench}, data: {a: b}}"


def measure(bench: Bench) -> Section:
    """Run each command a few times, and report the median."""
    with TemporaryDirectory(dir=bench.directory) as name:
        directory = Path(name)
        (directory / "app.yaml").write_text(MANIFEST)
        settings = {
            "DECUBE_ORCHESTRATOR_ENABLED": "true",
            "DECUBE_ORCHESTRATOR_ADDRESS": "127.0.0.1:0",
        }
        with NodeProcess(directory, **settings) as server:
            server.ensure_started()
            lines = _compare(server, RUNS * bench.rounds)
    about = f"CPU time of one command, from its start to its exit (target: {TARGET_S} s)."
    return Section("Command line", about=about, lines=lines)


def _compare(server: NodeProcess, runs: int) -> list[str]:
    data = server.directory / "data"
    own = {"DECUBE_ADDRESS": server.rest_address, "DECUBE_NODE_DATA_DIR": str(data)}
    theirs = {
        "KUBECONFIG": str(data / "kubernetes" / "kubeconfig"),
        "KUBECACHEDIR": str(server.directory / "cache"),
        "ETCDCTL_ENDPOINTS": server.etcd_address,
    }
    peers: dict[str, Path | None] = {
        **dict.fromkeys(("--help", "get --help", "get pods", "apply -f app.yaml"), KUBECTL),
        **dict.fromkeys(("kv put a b", "kv get a"), ETCDCTL),
        **dict.fromkeys(("status", "health", "nodes list", "jobs list", "pods list")),
    }
    lines = []
    for command, peer in peers.items():
        seconds = _cpu_s([DECUBE, *command.split()], own, server.directory, runs)
        line = f"- `decube {command}`: {seconds:.2f} s"
        if peer is not None:
            words = command.removeprefix("kv ").split()
            line += f"; {peer.name}: {_cpu_s([peer, *words], theirs, server.directory, runs):.2f} s"
        lines.append(line)
    floor_s = _cpu_s([sys.executable, "-c", FLOOR], {}, server.directory, runs)
    lines.append(f"- the floor of `get`, `apply`, `kv` and `nodes`, `{FLOOR}`: {floor_s:.2f} s")
    return lines


def _cpu_s(
    command: list[str | Path], variables: Mapping[str, str], directory: Path, runs: int
) -> float:
    environment = {**os.environ, "KUBECONFIG": "", **variables}
    samples = []
    for _ in range(runs):
        before = resource.getrusage(resource.RUSAGE_CHILDREN)
        subprocess.run(command, env=environment, cwd=directory, check=True, capture_output=True)
        after = resource.getrusage(resource.RUSAGE_CHILDREN)
        samples.append(after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime)
    return statistics.median(samples)
