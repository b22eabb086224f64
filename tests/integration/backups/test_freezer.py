"""A pause ends whatever becomes of the agent, and one that has ended early is not trusted."""

from __future__ import annotations

import asyncio
import os
import signal
import subprocess
import sys
import uuid
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING

import pytest
from tests.support.orchestrator.busy_volumes import is_frozen
from tests.support.waiting import wait_until

from decube.agent.backups.freezer import open_freezer, thaw_leftovers
from decube.cri.cgroups import is_cgroup_v2

if TYPE_CHECKING:
    from collections.abc import Iterator

pytestmark = pytest.mark.requires("root")
_ROOT = Path("/sys/fs/cgroup")
_FILES = {_ROOT: "cgroup.freeze"} if is_cgroup_v2() else {_ROOT / "freezer": "freezer.state"}
if (_ROOT / "unified").is_dir():
    _FILES[_ROOT / "unified"] = "cgroup.freeze"
AGENT = """
import asyncio, pathlib, sys
from decube.agent.backups.freezer import open_freezer
async def main(file, records, limit_s):
    async with open_freezer([pathlib.Path(file)], float(limit_s), pathlib.Path(records)) as freezer:
        print(await freezer.freeze(), flush=True)
        await asyncio.Event().wait()
asyncio.run(main(*sys.argv[1:]))
"""


@pytest.fixture(params=_FILES, ids=_FILES.values())
def file(request: pytest.FixtureRequest) -> Iterator[Path]:
    """Yield the freezer of a new cgroup with one process."""
    (cgroup := request.param / f"decube-test-{uuid.uuid1().hex}").mkdir()
    with subprocess.Popen(["sleep", "600"]) as process:
        (cgroup / "cgroup.procs").write_text(str(process.pid))
        yield (freezer := cgroup / _FILES[request.param])
        freezer.write_text("THAWED" if freezer.name == "freezer.state" else "0")
        process.kill()
    cgroup.rmdir()


@contextmanager
def frozen_by_agent(file: Path, records: Path, limit_s: int = 600) -> Iterator[tuple[int, int]]:
    """Yield the process ids of an agent and of its guard."""
    command = [sys.executable, "-c", AGENT, str(file), str(records), str(limit_s)]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as agent:
        try:
            assert agent.stdout is not None
            assert agent.stdout.readline() == "True\n"
            yield agent.pid, int(next(records.iterdir()).name)
        finally:
            agent.kill()


@pytest.mark.parametrize("victim", ["agent", "guard"])
def test_the_survivor_of_a_kill_thaws(file: Path, tmp_path: Path, victim: str) -> None:
    with frozen_by_agent(file, tmp_path) as (agent, guard):
        assert is_frozen(file)
        os.kill(agent if victim == "agent" else guard, signal.SIGKILL)
        wait_until(lambda: not is_frozen(file), "the thaw")


def test_the_limit_ends_the_pause_of_a_stuck_agent(file: Path, tmp_path: Path) -> None:
    with frozen_by_agent(file, tmp_path, limit_s=5) as (agent, _):
        os.kill(agent, signal.SIGSTOP)
        wait_until(lambda: not is_frozen(file), "the thaw")


def test_the_next_agent_thaws_if_both_were_killed(file: Path, tmp_path: Path) -> None:
    with frozen_by_agent(file, tmp_path) as (agent, guard):
        os.kill(agent, signal.SIGSTOP)
        os.kill(guard, signal.SIGKILL)
    assert is_frozen(file)
    thaw_leftovers(tmp_path)
    assert not is_frozen(file)


@pytest.mark.parametrize(("limit_s", "is_held"), [(600, True), (0.2, False)])
async def test_only_a_pause_that_has_lasted_counts(
    file: Path, tmp_path: Path, limit_s: float, *, is_held: bool
) -> None:
    async with open_freezer([file], limit_s, tmp_path) as freezer:
        await freezer.freeze()
        await asyncio.to_thread(wait_until, lambda: is_frozen(file) == is_held, "the limit")
        assert await freezer.thaw() == is_held
        assert not is_frozen(file)
    assert freezer.pause_s > 0
