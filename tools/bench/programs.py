"""Runs the client programs, each in its own process."""

from __future__ import annotations

import json
import os
import re
import subprocess
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any

from tools.bench.figures import Sample
from tools.bench.processes import PEERS, Server

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping

CLIENT_SECONDS_MAX = 900
MICROSECONDS = 1e6


class FailedError(Exception):
    """A load failed, so it has no result."""


def client(*arguments: str) -> str:
    """Run a client program of the peers; return its output, or raise an error with the reason."""
    done = subprocess.run(
        [str(PEERS / arguments[0]), *arguments[1:]],
        check=False,
        capture_output=True,
        text=True,
        timeout=CLIENT_SECONDS_MAX,
    )
    if done.returncode != 0:
        raise FailedError(f"{' '.join(arguments)}: {(done.stderr or done.stdout)[-2000:]}")
    return done.stdout


def number(pattern: str, text: str) -> float:
    """Return a value from a client's report; from the last one if there are several."""
    found = re.findall(pattern, text)
    if not found:
        raise FailedError(f"no {pattern!r} in the client's report:\n{text}")
    return float(found[-1])


def measured(server: Server, run: Callable[[], tuple[int, float, float, float]]) -> Sample:
    """Run a client, and divide the server's CPU time during the run by the operations."""
    before = server.cpu_s()
    operations, rate, p50_ms, p99_ms = run()
    cpu_us = (server.cpu_s() - before) * MICROSECONDS / operations
    return Sample(rate, cpu_us, p50_ms, p99_ms)


def etcd_benchmark(
    server: Server,
    operations: int,
    *arguments: str,
    clients: int = 1000,
    connections: int = 100,
) -> Sample:
    """Load a server with etcd's own `benchmark`."""

    def run() -> tuple[int, float, float, float]:
        report = client(
            "benchmark", f"--endpoints={server.address('etcd')}", f"--conns={connections}",
            f"--clients={clients}", *arguments,
        )  # fmt: skip
        if "Error distribution" in report:
            raise FailedError(f"{server.name} refused some requests:\n{report}")
        return (
            operations,
            number(r"Requests/sec:\s+([\d.]+)", report),
            number(r"50% in ([\d.]+) secs", report) * 1000,
            number(r"99% in ([\d.]+) secs", report) * 1000,
        )

    return measured(server, run)


def kubeload_command(server: Server, load: str, **flags: float | str) -> list[str]:
    """Build the `kubeload` command that loads a server and measures its CPU time."""
    settings = {"endpoint": server.address("etcd"), "server-pid": server.pid, **flags}
    options = [f"-{name.replace('_', '-')}={value}" for name, value in settings.items()]
    return ["kubeload", load, *options]


def kubeload(server: Server, load: str, **flags: float | str) -> dict[str, dict[str, Any]]:
    """Load a server with `kubeload`; return its results by load or phase."""
    lines = client(*kubeload_command(server, load, **flags)).splitlines()
    return {measured["load"]: measured for measured in map(json.loads, lines)}


def sample(measured: dict[str, Any]) -> Sample:
    """Convert a result of `kubeload`."""
    names = ("rate", "server_cpu_us", "p50_ms", "p99_ms", "client_cpu_us")
    return Sample(*(measured[name] for name in names))


class Held:
    """A client that runs until its input is closed."""

    def __init__(self, process: subprocess.Popen[str]) -> None:
        self._process = process
        self.pid = process.pid

    def wait_for_output(self, word: str) -> None:
        """Wait for a line of its output."""
        line = self._process.stdout.readline() if self._process.stdout else ""
        if line.strip() != word:
            raise FailedError(f"a client printed {line!r} instead of {word!r}")

    def request_result(self, line: str = "") -> None:
        """Send it a line."""
        print(line, file=self._process.stdin, flush=True)

    def read_result(self) -> dict[str, Any]:
        """Wait for a line of JSON."""
        line = self._process.stdout.readline() if self._process.stdout else ""
        if not line:
            raise FailedError(f"{self._process.args!r} has no result: see its output above")
        return dict(json.loads(line))

    def kill(self) -> None:
        """End it at once."""
        self._process.kill()

    def end(self) -> dict[str, Any]:
        """Close its input; return its results, if any."""
        output, _ = self._process.communicate(timeout=CLIENT_SECONDS_MAX)
        if self._process.returncode != 0:
            raise FailedError(f"{self._process.args!r} failed: see its output above")
        last = output.splitlines()[-1:]
        return dict(json.loads(last[0])) if last else {}


@contextmanager
def held(command: list[str], variables: Mapping[str, str] | None = None) -> Iterator[Held]:
    """Run a client in the background until the block ends."""
    process = subprocess.Popen(
        [str(PEERS / command[0]), *command[1:]],
        env={**os.environ, **(variables or {})},
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
    )
    try:
        yield Held(process)
    finally:
        process.kill()
        process.wait()
