"""Commands that print machines, as real processes."""

from __future__ import annotations

import asyncio
import os
from pathlib import Path

import pytest
from tests.support.waiting import wait_until

from decube.etcd_clusters.discovery.address_lists import AddressCommand
from decube.kit.errors import Invalid, Unavailable


def shell(script: str) -> AddressCommand:
    return AddressCommand(("sh", "-c", script), 7980, os.environ)


async def test_arguments_are_passed_without_a_shell() -> None:
    command = AddressCommand(("printf", "%s\n", "a # $(false)", "b"), 7980, os.environ)
    assert await command.find() == ("a:7980", "b:7980")


async def test_a_failed_command_may_succeed_later() -> None:
    with pytest.raises(Unavailable, match=r"sh failed with exit code 3: no inventory$"):
        await shell("echo a; echo first >&2; echo no inventory >&2; exit 3").find()


async def test_a_command_that_cannot_start_is_invalid() -> None:
    with pytest.raises(Invalid, match="cannot run /no/such: no such file"):
        await AddressCommand(("/no/such",), 7980, os.environ).find()


async def test_endless_output_is_rejected() -> None:
    with pytest.raises(Invalid, match="the output of yes is not a list of addresses"):
        await AddressCommand(("yes", "10.0.0.1"), 7980, os.environ).find()


async def test_other_tasks_run_during_a_command(tmp_path: Path) -> None:
    fifo = tmp_path / "answer"
    os.mkfifo(fifo)
    found = asyncio.create_task(AddressCommand(("cat", str(fifo)), 7980, os.environ).find())
    # The command ends only if this task runs too.
    await asyncio.to_thread(fifo.write_text, "10.0.0.1\n")
    assert await found == ("10.0.0.1:7980",)


async def test_a_cancelled_command_ends_with_all_that_it_started(tmp_path: Path) -> None:
    started = tmp_path / "pid"
    found = asyncio.create_task(shell(f"sleep 1000 & echo $! > {started}; wait").find())
    await asyncio.to_thread(wait_until, lambda: started.exists() and started.read_text(), "start")
    pid = int(started.read_text())
    found.cancel()
    with pytest.raises(asyncio.CancelledError):
        await found
    await asyncio.to_thread(wait_until, lambda: not is_running(pid), "end of the sleep")


def is_running(pid: int) -> bool:
    """Return whether a process exists and is not a zombie, which nothing may reap here."""
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(") ")[2][0] != "Z"
    except FileNotFoundError, ProcessLookupError:
        return False
