"""Short jobs: queue, assign, start and finish, with few and with many that wait."""

from __future__ import annotations

import asyncio
import statistics
import time
from pathlib import Path
from typing import TYPE_CHECKING

from tools.bench import commands, processes
from tools.bench.figures import Bench, Section
from tools.bench.job_clients import Connection, Executor, queue

if TYPE_CHECKING:
    from tools.bench.processes import Server

ABOUT = """\
100 simulated executors report and pull work in batches of up to 20, and 4 clients queue runs in
batches of 100. Each run is queued, assigned, started and finished durably. Clients and server share
the cores."""
EXECUTORS, CLIENTS = 100, 4
CAPACITY = 20
RUNS = 20_000
BACKLOG = 100_000
SPARE = 500
"""Runs that are queued in addition, so that no executor waits for the last ones."""


async def rate(server: Server, backlog: int, runs: int) -> tuple[float, float]:
    """Return runs per second, and the server's CPU per run in microseconds."""
    token = (Path(server.process.directory) / "data" / "local-token").read_text().strip()
    address = server.address("rest")
    connections = [Connection(address, token) for _ in range(EXECUTORS + CLIENTS)]
    clients, others = connections[:CLIENTS], connections[CLIENTS:]
    client = clients[0]
    executors = [Executor(one, f"e{number}", CAPACITY) for number, one in enumerate(others)]
    left, ended_s, used_s = runs, 0.0, 0.0

    def has_ended(number: int) -> bool:
        nonlocal left, ended_s, used_s
        if left > 0 >= left - number:
            ended_s, used_s = time.monotonic(), server.cpu_s()
        left -= number
        return left <= 0

    try:
        await client.post("jobs", {"name": f"short-{backlog}", "command": ["true"]})
        await queue(client, f"short-{backlog}", backlog)
        for executor in executors:
            await executor.register()
        begun_s, cpu_s = time.monotonic(), server.cpu_s()
        async with asyncio.TaskGroup() as tasks:
            for client in clients:
                tasks.create_task(queue(client, f"short-{backlog}", (runs + SPARE) // CLIENTS))
            for executor in executors:
                tasks.create_task(executor.work(has_ended))
        return runs / (ended_s - begun_s), 1e6 * (used_s - cpu_s) / runs
    finally:
        for connection in connections:
            connection.close()


def measure(bench: Bench) -> Section:
    """Measure with a short and with a long queue, each on an empty server."""
    runs = bench.sized(RUNS)
    found = []
    for backlog in (100, bench.sized(BACKLOG)):
        with processes.decube(bench.directory / "jobs", ready="rest") as server:
            found.append((backlog, *asyncio.run(rate(server, backlog, runs))))
    (few, first, _), (_many, second, _) = found
    lines = [
        f"- {backlog:,} runs wait: {per_s:,.0f} runs/s, {cpu_us:.0f} us of the server's CPU each"
        for backlog, per_s, cpu_us in found
    ]
    lines[0] += " (target: 2,000/s)"
    lines[1] += f"; {second / first:.2f}x of the rate with {few} (target: not slower)"
    return Section("Jobs", about=ABOUT, lines=[*lines, *_commands(bench)])


def _commands(bench: Bench) -> list[str]:
    """Measure jobs that start a process, in rounds that alternate with Celery."""
    own, delays_ms, peer = [], [], []
    for _ in range(bench.rounds):
        rate, delay_ms = commands.own_rate(bench)
        own.append(rate)
        delays_ms.append(delay_ms)
        peer.append(commands.celery_rate(bench))
    compared = "Celery and Redis are not installed"
    measured = [rate for rate in peer if rate is not None]
    if measured:
        ratio = statistics.median(own) / statistics.median(measured)
        compared = (
            f"Celery on Redis: {statistics.median(measured):,.0f}/s; {ratio:.2f}x (target: 1x)"
        )
    return [
        f"- commands, {commands.AT_ONCE} at once: {statistics.median(own):,.0f}/s; {compared}",
        (
            f"- from the request to the first line of output: median "
            f"{statistics.median(delays_ms):.0f} ms (target: below 30 ms)"
        ),
    ]
