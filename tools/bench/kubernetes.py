"""Transactions, reads and lists as a kube-apiserver sends them, with one watcher of everything."""

from __future__ import annotations

import os
from dataclasses import replace
from subprocess import TimeoutExpired
from typing import TYPE_CHECKING

from tools.bench import processes
from tools.bench.figures import Bench, Row, Sample, Section, amount, median, table
from tools.bench.programs import FailedError, kubeload, sample
from tools.servers import NotReadyError

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping
    from contextlib import AbstractContextManager
    from pathlib import Path

    from tools.bench.processes import Server

ABOUT = """\
`tools/peers/kubeload transactions`: 300 clients over 50 connections, keys of 70 bytes and values of
512, with the `kubernetes` package of etcd's client. One watcher of the whole prefix receives every
event with the previous value; the server's CPU includes it."""
FLOOR = """\
The floor: the clients share the {cores} cores with the server. The best ratio is that of a server
that needs no CPU time at all; the last column is what the clients leave at the target rate."""
# Phase, its name on the page, and the target ratios of rate and CPU.
PHASES = (
    ("create", "create transaction", 3.0, 0.15),
    ("get", "get", None, None),
    ("update", "update transaction", 3.0, 0.15),
    ("list", "list of 500", 2.5, 0.3),
    ("delete", "delete transaction", 3.0, 0.15),
)
# The page omits a peer that fails in one of these ways, and gives the reason.
CANNOT_BE_MEASURED = (FailedError, FileNotFoundError, NotReadyError, TimeoutExpired)


def phases(server: Server, bench: Bench, objects: int, lists: int) -> dict[str, Sample]:
    """Run all phases on an empty server."""
    flags = {"objects": bench.sized(objects), "lists": bench.sized(lists)}
    return {name: sample(m) for name, m in kubeload(server, "transactions", **flags).items()}


def in_turn(
    bench: Bench,
    servers: dict[str, Callable[[Path], AbstractContextManager[Server]]],
    objects: int = 50_000,
    lists: int = 2_000,
) -> dict[str, dict[str, Sample]]:
    """Run every server in turn with empty data; return medians by server and phase."""
    runs: dict[str, list[dict[str, Sample]]] = {name: [] for name in servers}
    for turn in range(bench.rounds):
        for name, start in servers.items():
            with start(bench.directory / name) as server:
                runs[name].append(phases(server, bench, objects, lists))
            for phase, got in runs[name][-1].items():
                print(f"  {phase}, round {turn + 1}, {name}: {got}", flush=True)
    return {
        name: {phase: median([run[phase] for run in found]) for phase, *_ in PHASES}
        for name, found in runs.items()
    }


def measure(bench: Bench) -> Section:
    """Measure etcd and DeCube in turn, and kine once by itself if it was built."""
    section = Section("Kubernetes' load", ABOUT)
    medians = in_turn(bench, {"etcd": processes.etcd, "decube": processes.decube})
    own = medians["decube"]
    for phase, name, rate_target, cpu_target in PHASES:
        peer = medians["etcd"][phase]
        section.rows.append(Row(name, processes.ETCD, peer, own[phase], rate_target, cpu_target))
    section.lines += _floor(medians["etcd"], own)
    try:
        # Once, because one round of kine takes as long as all others together.
        kine = in_turn(replace(bench, rounds=1), {"kine": processes.kine})["kine"]
        section.rows += [Row(name, "kine, sqlite, once", kine[p], own[p]) for p, name, *_ in PHASES]
    except CANNOT_BE_MEASURED as error:
        section.lines += ["", f"- kine: skipped: {' '.join(str(error).split())[:200]}"]
    return section


def _floor(etcd: Mapping[str, Sample], own: Mapping[str, Sample]) -> list[str]:
    cores, rows = len(os.sched_getaffinity(0)), []
    for phase, name, rate_target, _ in PHASES:
        if rate_target is not None:
            client_us, available_us = own[phase].client_cpu_us, 1e6 * cores / etcd[phase].rate
            best = f"**{available_us / client_us:.2f}x**" if client_us else "not known"
            left_us = max(0, available_us / rate_target - client_us)
            rows.append((name, amount(client_us), best, amount(left_us)))
    head = ("load", "clients' CPU us", "best ratio", "left for the server, us")
    return [FLOOR.format(cores=cores), "", *table(head, rows)]
