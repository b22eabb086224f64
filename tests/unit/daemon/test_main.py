"""Shutdown of a server within the test's process, and failures of its background tasks."""

from __future__ import annotations

import asyncio
import logging
import os
import signal
import threading
from typing import TYPE_CHECKING, Any

import httpx2
import pytest

from decube.config.load import LoadedSettings, load
from decube.daemon import server
from decube.daemon.data_directory import DataDirectory
from decube.daemon.main import run
from decube.kit.errors import Corrupt
from decube.kit.exit_codes import ExitCode, StartFailure
from decube.serving.part import Task

if TYPE_CHECKING:
    from collections.abc import Callable, Coroutine, Iterator
    from pathlib import Path

    from decube.daemon.server import Application
    from decube.server_state import NodeState


@pytest.fixture
def loaded(tmp_path: Path) -> LoadedSettings:
    flags = {
        "node.data_dir": str(tmp_path),
        "node.listen_address": "127.0.0.1:0",
        "api.rest.address": "127.0.0.1:0",
        "api.grpc.enabled": "false",
        "store.engine": "memory",
        "logging.output": str(tmp_path / "log"),
    }
    return load(flags=[(key, value, "test") for key, value in flags.items()])


@pytest.fixture(autouse=True)
def logging_restored() -> Iterator[None]:
    root = logging.getLogger()
    handlers, level = list(root.handlers), root.level
    yield
    for handler in root.handlers:
        if handler not in handlers:
            handler.close()
    root.handlers[:] = handlers
    root.setLevel(level)
    logging.raiseExceptions = True


def test_a_background_task_can_shut_down_the_server(
    loaded: LoadedSettings, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    addresses = []

    async def stop(facts: NodeState) -> None:
        addresses.append(facts.rest_address)
        await wait_until_ready(tmp_path)
        raise StartFailure("the store accepts no writes", ExitCode.STORE_STOPPED, hint="restart it")

    replace_tasks(monkeypatch, stop)
    with pytest.raises(StartFailure):
        run(loaded)
    with pytest.raises(httpx2.ConnectError):
        httpx2.get(f"http://{addresses[0]}/health")
    with DataDirectory(tmp_path):
        assert not (tmp_path / "node.json").exists()


@pytest.mark.parametrize("failure", [Corrupt("a row is damaged"), ValueError("a defect")])
def test_a_server_continues_after_the_failure_of_a_background_task(
    loaded: LoadedSettings, monkeypatch: pytest.MonkeyPatch, failure: Exception, tmp_path: Path
) -> None:
    """Any error that a background task did not expect ended the server."""
    runs = 0

    async def fail_once(facts: NodeState) -> None:
        nonlocal runs
        runs += 1
        await wait_until_ready(tmp_path)
        if runs == 1:
            raise failure
        health = await asyncio.to_thread(httpx2.get, f"http://{facts.rest_address}/health")
        assert health.status_code == 200
        os.kill(os.getpid(), signal.SIGTERM)

    replace_tasks(monkeypatch, fail_once)
    assert run(loaded) == 0
    assert runs == 2


def replace_tasks(
    monkeypatch: pytest.MonkeyPatch, work: Callable[[NodeState], Coroutine[Any, Any, None]]
) -> None:
    """Replace the server's background tasks with one."""
    open_application = server.open_application

    async def open_with_task(facts: NodeState, *others: object) -> Application:
        opened = await open_application(facts, *others)
        return opened._replace(tasks=(Task("work", lambda: work(facts)),))

    monkeypatch.setattr(server, "open_application", open_with_task)


async def wait_until_ready(directory: Path) -> None:
    ready = threading.Event()
    await asyncio.to_thread(set_when_written, directory / "node.json", ready)


def test_after_a_signal_the_server_returns_0_and_can_run_again(
    loaded: LoadedSettings, tmp_path: Path
) -> None:
    def stop_when_ready() -> None:
        ready.wait()
        os.kill(os.getpid(), signal.SIGTERM)

    for _ in range(2):
        ready = threading.Event()
        stopper = threading.Thread(target=stop_when_ready)
        stopper.start()
        watcher = threading.Thread(target=set_when_written, args=(tmp_path / "node.json", ready))
        watcher.start()
        assert run(loaded) == 0
        stopper.join()
        watcher.join()


def set_when_written(file: Path, ready: threading.Event) -> None:
    for _ in range(3000):
        if file.exists():
            break
        ready.wait(0.01)
    ready.set()
