"""Time until an empty store is ready, and its memory when idle."""

from __future__ import annotations

import statistics

from tools.bench import processes
from tools.bench.figures import Bench, Section


def measure(bench: Bench) -> Section:
    """Start every server a few times on empty directories."""
    ready: dict[str, list[float]] = {"etcd": [], "decube": [], "rest": [], "bare rest": []}
    megabytes: dict[str, float] = {}
    for _ in range(bench.rounds):
        with processes.etcd(bench.directory / "etcd") as server:
            ready["etcd"].append(server.start_s)
            megabytes["etcd"] = server.memory_bytes() / 1e6
        with processes.decube(bench.directory / "decube") as server:
            ready["decube"].append(server.start_s)
            megabytes["decube"] = server.memory_bytes() / 1e6
        with processes.decube(bench.directory / "decube", ready="rest") as server:
            ready["rest"].append(server.start_s)
        with processes.bare("rest", bench.directory) as server:
            ready["bare rest"].append(server.start_s)
    seconds = {name: statistics.median(values) for name, values in ready.items()}
    own, peer = seconds["decube"], seconds["etcd"]
    rest, bare_rest = seconds["rest"], seconds["bare rest"]
    port = f"etcd port ready on an empty store: {own:.2f} s; etcd 3.7.1: {peer:.2f} s"
    api = f"REST ready: {rest:.2f} s; a bare Litestar app: {bare_rest:.2f} s"
    memory = f"idle memory: {megabytes['decube']:.0f} MB; etcd: {megabytes['etcd']:.0f} MB"
    lines = [
        f"- {port} (target: not slower)",
        f"- {api}; {rest / bare_rest:.2f}x (target: at most 1.5x)",
        f"- {memory} (target: under 120 MB)",
    ]
    return Section("Start and idle", lines=lines)
