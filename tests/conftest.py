"""Fixtures for all tests: real server processes, which end with the test."""

from __future__ import annotations

import functools
import gc
import os
import signal

# gRPC reads this at its import. Its handlers abort some of the processes that tests start.
os.environ["GRPC_ENABLE_FORK_SUPPORT"] = "false"

from typing import TYPE_CHECKING

import grpc
import httpcore2
import pytest
from tests.support.no_metadata import NO_METADATA
from tests.support.node import NodeProcess, QuickEtcd, ServerProcess

if TYPE_CHECKING:
    from collections.abc import Callable, Generator, Iterator
    from pathlib import Path

pytest_plugins = (
    "tests.support.cache_lag",
    "tests.support.directories",
    "tests.support.isolation",
    "tests.support.parts",
    "tests.support.skips",
    "tests.support.time_limit",
    "tests.support.waiting_first",
    "tests.support.warm_start",
    "tests.support.installation.release",
)

# Processes that tests start inherit these variables.
os.environ.update(NO_METADATA)
# They inherit blocked signals too. Under `perf`, which blocks SIGWINCH, no terminal would resize.
signal.pthread_sigmask(signal.SIG_SETMASK, ())
# Fewer garbage collections save CPU time, in this process and in kubectl and etcd.
os.environ.setdefault("GOGC", "400")
gc.set_threshold(20_000, 20, 20)
if "PYTEST_XDIST_WORKER" in os.environ:
    # Parallel tests keep all cores busy, so Go's threads would only take time to look for work.
    os.environ.setdefault("GOMAXPROCS", "1")
# The default is for benchmarks of the start, and takes CPU time from a server that starts.
ServerProcess.poll_interval_s = 0.04
# Commands would change the cluster of the person who runs the tests.
for variable in ("KUBECONFIG", "DECUBE_ADDRESS", "DECUBE_TOKEN"):
    os.environ.pop(variable, None)
# Agents would delay the shutdown of that person's machine.
os.environ["DBUS_SYSTEM_BUS_ADDRESS"] = "unix:path=/nonexistent"
# Otherwise each `httpx2.get` and each client parses all CAs of the system, even for plain HTTP.
httpcore2.default_ssl_context = functools.cache(httpcore2.default_ssl_context)


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Leave the variants for etcd 3.6 to `make test-slow`, which alone builds that version."""
    for item in items:
        parameters = item.callspec.params.values() if hasattr(item, "callspec") else ()
        if any(value in ("3.6", "remote-etcd-3.6") for value in parameters if type(value) is str):
            item.add_marker(pytest.mark.slow)


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Generator[None, object, object]:
    """Exclude modules and collected tests from garbage collections, which they slow down."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.freeze()
        gc.enable()


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """Print why a test ran again, which pytest omits if it then passes."""
    for report in terminalreporter.getreports("rerun"):
        terminalreporter.write_sep("_", f"{report.nodeid} ran again")
        terminalreporter.write_line(report.longreprtext)


@pytest.fixture(scope="session", autouse=True)
def _grpc_threads() -> Iterator[None]:
    """Start gRPC's threads in the network of the session, and keep them.

    They make the connections of all channels. Started by a test in a network namespace, they would
    stay there, and no later test of this process could reach a server.
    """
    with grpc.insecure_channel("unix:/nonexistent"):
        yield


@pytest.fixture
def node(tmp_path: Path) -> Iterator[NodeProcess]:
    """Return `decube up`, which is not started yet."""
    process = NodeProcess(tmp_path)
    yield process
    process.kill()


@pytest.fixture
def servers() -> Iterator[list[ServerProcess]]:
    """Return a list of processes that end with the test."""
    started: list[ServerProcess] = []
    yield started
    for process in started:
        process.kill()


@pytest.fixture
def fresh_etcd(tmp_path: Path, servers: list[ServerProcess]) -> Callable[..., str]:
    """Return a function that starts a real etcd on an empty directory and returns its address."""

    def start(*flags: str) -> str:
        process = QuickEtcd(_make_directory(tmp_path / f"etcd-{len(servers)}"), *flags)
        servers.append(process)
        process.ensure_started()
        return process.etcd_address

    return start


@pytest.fixture
def fresh_decube(tmp_path: Path, servers: list[ServerProcess]) -> Callable[[], str]:
    """Return a function that starts `decube up` and returns the address of its etcd port."""

    def start() -> str:
        process = NodeProcess(_make_directory(tmp_path / f"decube-{len(servers)}"))
        servers.append(process)
        process.ensure_started()
        return process.etcd_address

    return start


def _make_directory(directory: Path) -> Path:
    directory.mkdir()
    return directory
