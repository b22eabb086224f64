"""Jobs that start a real process, compared with Celery on Redis; and the delay of their output."""

from __future__ import annotations

import asyncio
import os
import shutil
import statistics
import subprocess
import time
from contextlib import contextmanager, suppress
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING

from decube.client.local_token import with_local_token
from decube.client.rest import RestClient
from tools.bench import processes
from tools.bench.job_clients import Connection, queue
from tools.ports import free_port
from tools.servers import DECUBE

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from tools.bench.figures import Bench
    from tools.bench.processes import Server

COMMANDS = 3000
AT_ONCE = 8
PROMPT = 30
REDIS = processes.PEERS.parent / "redis" / "usr"
_SECONDS_MAX = 300.0


@contextmanager
def started(command: list[str], log: Path, **environment: str) -> Iterator[subprocess.Popen[bytes]]:
    """Run a program until the block ends."""
    with log.open("wb") as output:
        process = subprocess.Popen(
            command,
            stdout=output,
            stderr=output,
            env={**os.environ, "KUBECONFIG": "", **environment},
            cwd=processes.ROOT,
        )
    try:
        yield process
    finally:
        process.terminate()
        process.wait()


def wait_until(count: Callable[[], int], expected: int) -> None:
    """Wait until a count is reached."""
    deadline_s = time.monotonic() + _SECONDS_MAX
    while count() < expected:
        if time.monotonic() > deadline_s:
            raise TimeoutError(f"{count()} of {expected} commands ended")
        time.sleep(0.02)  # noqa: TID251 - polls another process


@contextmanager
def executor(server: Server, directory: Path) -> Iterator[None]:
    """Run an executor that starts processes."""
    user = ["--user", "root"] if os.geteuid() == 0 else []
    command = [
        str(DECUBE), "executor", "start", "--server", server.address("rest"),
        "--capacity", str(AT_ONCE), "--data-dir", str(directory), *user,
    ]  # fmt: skip
    with started(command, directory.with_suffix(".log")):
        yield
    # Its supervisor outlives it, and still deletes the directories of runs.
    wait_until(lambda: not _is_argument_of_a_process(directory), 1)


def _is_argument_of_a_process(path: Path) -> bool:
    for command_line in Path("/proc").glob("[0-9]*/cmdline"):
        with suppress(OSError):
            if bytes(path) in command_line.read_bytes():
                return True
    return False


def own_rate(bench: Bench) -> tuple[float, float]:
    """Return DeCube's commands per second, and the median delay of the first output in ms."""
    number = bench.sized(COMMANDS)
    directory = bench.directory / "commands"
    with processes.decube(directory, ready="rest") as server, executor(server, directory / "one"):
        client = with_local_token(RestClient(server.address("rest"), 60))
        client.call("POST", "/api/v1/jobs", body={"name": "true", "command": ["true"]})
        client.call("POST", "/api/v1/jobs", body={"name": "echo", "command": ["echo", "hi"]})
        delay_ms = statistics.median(first_output_ms(client) for _ in range(PROMPT))
        rate = _own_rate(server, client, number)
    return rate, delay_ms


def first_output_ms(client: RestClient) -> float:
    """Return the time from the request to the first line of output."""
    begun_s = time.monotonic()
    run = client.call("POST", "/api/v1/runs", body={"job": "echo"})["run"]["id"]
    with client.read(f"/api/v1/runs/{run}/log", {"follow": "true"}, idle_timeout_s=30) as response:
        next(piece for piece in response[1] if piece)
        return 1000 * (time.monotonic() - begun_s)


def _own_rate(server: Server, client: RestClient, number: int) -> float:
    def is_idle() -> bool:
        # In the order of a run's life, so that none is missed.
        return not any(
            client.call("GET", "/api/v1/runs", query={"state": state, "limit": "1"})["runs"]
            for state in ("PENDING", "ASSIGNED", "RUNNING")
        )

    begun_s = time.monotonic()
    asyncio.run(_queue_commands(server, client.token, number - 1))
    last = client.call("POST", "/api/v1/runs", body={"job": "true"})["run"]["id"]
    client.call("GET", f"/api/v1/runs/{last}", query={"wait": "50"})
    wait_until(is_idle, 1)
    return number / (time.monotonic() - begun_s)


async def _queue_commands(server: Server, token: str, number: int) -> None:
    connection = Connection(server.address("rest"), token)
    try:
        await queue(connection, "true", number)
    finally:
        connection.close()


@cache
def redis_port() -> int:
    """Return the port of Redis: Celery reads it only once."""
    return free_port()


def celery_rate(bench: Bench) -> float | None:
    """Return Celery's commands per second; None if Redis or Celery is not installed."""
    program = REDIS / "bin" / "redis-server"
    try:
        import celery  # noqa: F401, PLC0415 - only in the group `bench`
        import redis  # noqa: PLC0415
    except ImportError:
        return None
    if not program.exists():
        return None
    number, port = bench.sized(COMMANDS), redis_port()
    directory = bench.directory / "redis"
    shutil.rmtree(directory, ignore_errors=True)  # the results of an earlier round would count
    directory.mkdir(parents=True)
    url = f"redis://127.0.0.1:{port}/0"
    libraries = ":".join(str(path) for path in (REDIS / "lib").iterdir())
    server = [
        str(program), "--port", str(port), "--bind", "127.0.0.1", "--dir", str(directory),
        "--appendonly", "yes", "--appendfsync", "always", "--save", "",
    ]  # fmt: skip
    worker = [
        str(processes.PYTHON), "-m", "celery", "-A", "tools.bench.celery_tasks", "worker",
        "--concurrency", str(AT_ONCE), "--loglevel", "ERROR",
    ]  # fmt: skip
    with (
        started(server, directory / "redis.log", LD_LIBRARY_PATH=libraries),
        started(worker, directory / "celery.log", BENCH_REDIS_URL=url, C_FORCE_ROOT="1"),
    ):
        os.environ["BENCH_REDIS_URL"] = url
        from tools.bench.celery_tasks import run  # noqa: PLC0415 - it reads the variable

        client = redis.Redis.from_url(url)

        def responds() -> bool:
            try:
                return bool(client.ping())
            except redis.ConnectionError:
                return False

        wait_until(responds, 1)
        first = run.delay(["true"])
        first.get(timeout=60)
        begun_s = time.monotonic()
        for _ in range(number):
            run.delay(["true"])
        wait_until(
            lambda: sum(1 for _ in client.scan_iter("celery-task-meta-*", count=10_000)), number + 1
        )
        return number / (time.monotonic() - begun_s)
