"""Latency of puts during a compaction, a snapshot or a large list."""

from __future__ import annotations

import statistics
import time
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

import httpx2

from tools.bench.figures import Bench, Figure
from tools.bench.programs import CLIENT_SECONDS_MAX, client, held, kubeload, kubeload_command

if TYPE_CHECKING:
    from collections.abc import Callable

    from tools.bench.processes import Server

RATE = 500
QUIET_S = 5.0
SETTLE_S = 1.0


class Disturbance(NamedTuple):
    """An operation that runs at the same time as the puts."""

    name: str
    prepare: Callable[[Server, int], None]
    run: Callable[[Server, int], None]


def prepare_nothing(_server: Server, _objects: int) -> None:
    """Prepare nothing."""


def wait(_server: Server, _objects: int) -> None:
    """Run no operation, for comparison."""
    time.sleep(QUIET_S)  # noqa: TID251 - the duration of the measurement


def overwrite(server: Server, objects: int) -> None:
    """Add a version of every object that a compaction removes."""
    kubeload(server, "fill", objects=objects, clients=32)
    server.wait_until_at_rest()


def compact(server: Server, _objects: int) -> None:
    """Compact all history, and wait until it is removed."""
    endpoint = f"--endpoints={server.address('etcd')}"
    status = client("etcdctl", endpoint, "get", "none", "--write-out=fields")
    revision = next(
        line.rpartition(":")[2].strip() for line in status.splitlines() if '"Revision"' in line
    )
    client("etcdctl", endpoint, "--command-timeout=600s", "compaction", "--physical=true", revision)


def snapshot(server: Server, _objects: int) -> None:
    """Stream the whole store into a file on the same disk."""
    if "rest" in server.ports:
        base = f"http://{server.address('rest')}/api/v1/snapshots"
        created = httpx2.post(base, timeout=CLIENT_SECONDS_MAX).raise_for_status()
        httpx2.delete(f"{base}/{created.json()['snapshot']['id']}").raise_for_status()
        return
    file = Path(server.process.log).with_suffix(".snapshot")
    endpoint = f"--endpoints={server.address('etcd')}"
    client("etcdctl", endpoint, "--command-timeout=600s", "snapshot", "save", str(file))
    file.unlink()


def read_all(server: Server, _objects: int) -> None:
    """Read all objects in one response."""
    kubeload(server, "list", lists=1)


DISTURBANCES = (
    Disturbance("nothing else", prepare_nothing, wait),
    Disturbance("{:,} versions compact", overwrite, compact),
    Disturbance("a snapshot of {:,} objects streams", prepare_nothing, snapshot),
    Disturbance("a list of {:,} objects is read", prepare_nothing, read_all),
)


class Puts(NamedTuple):
    """Results of the puts. Rejections are counted separately, because they can be very quick."""

    p99_ms: float
    rejected: int


def put(server: Server, disturbance: Disturbance, objects: int) -> Puts:
    """Put at a steady rate from shortly before the operation until shortly after it."""
    disturbance.prepare(server, objects)
    command = kubeload_command(server, "paced", rate=RATE, objects=objects, connections=8)
    with held(command) as puts:
        time.sleep(SETTLE_S)  # noqa: TID251 - until the puts have started
        disturbance.run(server, objects)
        measured = puts.end()
    return Puts(measured["p99_ms"], measured["failures"])


def rounds(
    bench: Bench, servers: dict[str, Server], disturbance: Disturbance, objects: int
) -> dict[str, Puts]:
    """Measure puts during one operation on each server in turn; return the medians."""
    puts: dict[str, list[Puts]] = {name: [] for name in servers}
    for _ in range(bench.rounds):
        for name, server in servers.items():
            puts[name].append(put(server, disturbance, objects))
    return {
        name: Puts(
            statistics.median(puts.p99_ms for puts in done), sum(puts.rejected for puts in done)
        )
        for name, done in puts.items()
    }


def measure(bench: Bench, servers: dict[str, Server], objects: int) -> list[Figure]:
    """Measure puts during each operation."""
    figures = []
    for disturbance in DISTURBANCES:
        puts = rounds(bench, servers, disturbance, objects)
        name = f"p99 of puts while {disturbance.name.format(objects)}"
        if any(done.rejected for done in puts.values()):
            rejections = (f"{name} {done.rejected}" for name, done in puts.items())
            name += f" (refused, not included: {', '.join(rejections)})"
        figures.append(Figure(name, "ms", puts["etcd"].p99_ms, puts["decube"].p99_ms))
        print(f"  {figures[-1].line()}", flush=True)
    return figures
