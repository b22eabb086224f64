"""`decube jobs logs` and `getlogs` print each byte once, across restarts and attempts."""

from __future__ import annotations

import asyncio
import io
import os
import subprocess
from typing import TYPE_CHECKING, NamedTuple

import pytest
from tests.support.jobs.logs import RUN, store_run
from tests.support.network.tcp_proxy import TcpProxy
from tests.support.users import logged_in, turn_on_access_control
from tests.support.waiting import WAIT_S_MAX, wait_until
lazy from tests.support.cli import Cli

from decube.cli.jobs import log_stream
from decube.cli.jobs.logs import follow_to_end
from decube.client.rest import RestClient, Upload

if TYPE_CHECKING:
    from tests.support.node import NodeProcess

ID = str(RUN)


class Executor(NamedTuple):
    """Appends to the log of a run, and ends the run."""

    node: NodeProcess

    def append(self, attempt: int, offset: int, content: bytes, *, end: bool = False) -> None:
        client = RestClient(f"unix:{self.node.directory}/data/rest.sock", 30)
        path = f"/api/v1/runs/{ID}/log?attempt={attempt}&offset={offset}&end={end}"
        client.upload(path, Upload([content], len(content), "application/octet-stream"))


@pytest.fixture
async def executor(node: NodeProcess) -> Executor:
    node.ensure_started()
    await store_run(node)
    return Executor(node)


@pytest.fixture
def decube(executor: Executor) -> Cli:
    turn_on_access_control(executor.node)
    return logged_in(executor.node, "view")


def followed(decube: Cli) -> subprocess.Popen[str]:
    return subprocess.Popen(
        [decube.program(), "jobs", "getlogs", "--job-id", ID, "-f"],
        env={**os.environ, **decube.environment},
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    )


def test_parts_of_a_log_are_printed(decube: Cli, executor: Executor) -> None:
    executor.append(1, 0, b"one\ntwo\n\x1b[2Jthree\n")
    assert decube("jobs", "getlogs", "--job-id", ID).stdout == "one\ntwo\n\x1b[2Jthree\n"
    assert decube("jobs", "logs", ID, "--tail", "1").stdout == "\x1b[2Jthree\n"
    assert decube("jobs", "logs", f"run/{ID}", "--tail", "1").stdout == "\x1b[2Jthree\n"
    assert decube("jobs", "logs", ID, "--attempt", "2").stdout == ""
    assert "\\x1b[2Jthree" in decube.on_a_terminal("jobs", "logs", ID, typed="")[1]
    assert decube("jobs", "logs", str(RUN + 1)).returncode == 3
    assert decube("jobs", "logs", "hello").returncode == 2


async def test_a_wrong_attempt_is_explained(decube: Cli, executor: Executor) -> None:
    """A missing attempt pointed to the logs of pods, and -1 was "not a number"."""
    await store_run(executor.node, state="SUCCEEDED", finished_at="2026-01-31T12:00:00Z")
    done = decube("jobs", "logs", ID, "--attempt", "5")
    assert done.stderr == f"decube: run {ID} ended with attempt 1: it has no attempt 5\n"
    assert done.returncode == 3
    assert "must be between 0 and" in decube("jobs", "logs", ID, "--attempt", "-1").stderr


async def test_following_continues_after_a_restart_of_the_server(
    decube: Cli, executor: Executor
) -> None:
    executor.append(1, 0, b"one\n")
    with followed(decube) as command:
        assert command.stdout is not None
        assert command.stdout.readline() == "one\n"
        executor.node.stop()
        executor.node.ensure_started()
        executor.append(1, 4, b"two\n", end=True)
        assert command.stdout.readline() == "two\n"
        await store_run(executor.node, state="SUCCEEDED", finished_at="2026-01-31T12:00:00Z")
        assert command.communicate()[0] == ""
        assert command.returncode == 0


async def test_following_leaves_a_server_that_hangs(
    executor: Executor, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It waited a minute for more output, although another server had it."""
    monkeypatch.setattr(log_stream, "_SILENCE_S_MAX", 3600.0)
    monkeypatch.setattr(log_stream, "_FAILOVER_SILENCE_S", 0.2)
    executor.append(1, 0, b"one\n")
    async with TcpProxy(executor.node.rest_address) as proxy:
        client = RestClient(f"{proxy.address},{executor.node.rest_address}", 1)
        client.token = (executor.node.directory / "data" / "local-token").read_text().strip()
        written = io.BytesIO()
        output = io.TextIOWrapper(written)
        following = asyncio.create_task(asyncio.to_thread(follow_to_end, client, ID, output))
        await asyncio.to_thread(wait_until, written.getvalue, "the first line is printed")
        proxy.hold()
        executor.append(1, 4, b"two\n", end=True)
        await store_run(executor.node, state="SUCCEEDED", finished_at="2026-01-31T12:00:00Z")
        await asyncio.wait_for(following, WAIT_S_MAX)
    assert written.getvalue() == b"one\ntwo\n"


async def test_following_continues_with_the_next_attempt(decube: Cli, executor: Executor) -> None:
    executor.append(1, 0, b"failed\n", end=True)
    with followed(decube) as command:
        assert command.stdout is not None
        assert command.stdout.readline() == "failed\n"
        await store_run(executor.node, attempt=2)
        executor.append(2, 0, b"worked\n", end=True)
        assert command.stdout.readline() == "worked\n"
        await store_run(
            executor.node, attempt=2, state="SUCCEEDED", finished_at="2026-01-31T12:00:00Z"
        )
        output, errors = command.communicate()
        assert (output, command.returncode) == ("", 0)
        assert "decube: attempt 2:\n" in errors


async def test_all_attempts_that_a_slow_reader_missed_are_printed(executor: Executor) -> None:
    """The client went to the latest attempt, or to none if the run was over."""
    executor.append(1, 0, b"failed\n", end=True)
    await store_run(executor.node, attempt=2)
    executor.append(2, 0, b"failed again\n", end=True)
    await store_run(executor.node, attempt=4)
    executor.append(4, 0, b"worked\n", end=True)
    await store_run(executor.node, attempt=4, state="SUCCEEDED", finished_at="2026-01-31T12:00:00Z")
    client = RestClient(executor.node.rest_address, 30)
    client.token = (executor.node.directory / "data" / "local-token").read_text().strip()
    output = io.TextIOWrapper(io.BytesIO())
    follow_to_end(client, ID, output, {"attempt": "1", "offset": "7"})
    output.seek(0)
    assert output.read() == "failed again\nworked\n"
