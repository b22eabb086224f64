"""The end of a terminal in a container of PostgreSQL, which must adopt no killed process."""

from __future__ import annotations

import subprocess
import sys
from typing import TYPE_CHECKING

import pytest
from tests.support.waiting import WAIT_S_MAX

if TYPE_CHECKING:
    from pathlib import Path

FIRST_PROCESS = """
import asyncio, os, pty, subprocess, sys
from pathlib import Path
from decube.agent.streams.hangup import hang_up_afterwards

async def run(script, timeout_s):
    return subprocess.run(script, timeout=timeout_s, capture_output=True).returncode, b""

async def main():
    async with hang_up_afterwards(sys.argv[1].split(), "1", run) as command:
        leader, terminal = pty.fork()
        if not leader:
            os.execv(command[0], command)
        os.write(terminal, sys.argv[2].encode() + b"\\n")
        shown = b""
        while b"ready 42" not in shown:
            shown += os.read(terminal, 4096)
    os.waitpid(leader, 0)
    print(*sorted(path.name for path in Path("/proc").glob("[0-9]*")))

Path("/proc/self/comm").write_text("postgres")
asyncio.run(main())
"""
CLIENT = """sh -c 'trap "" INT; echo ready $((6 * 7)); exec sleep 600'"""
"""Like psql, it outlasts Ctrl-C."""


@pytest.mark.requires("mounts")
@pytest.mark.parametrize("shell", ["bash --norc", "sh"])
def test_children_end_first_and_no_further_command_starts(shell: str, tmp_path: Path) -> None:
    typed = f"sleep 600 & {CLIENT}; : > started"
    container = ["unshare", "--pid", "--fork", "--kill-child", "--mount-proc"]
    left = subprocess.check_output(
        [*container, sys.executable, "-c", FIRST_PROCESS, shell, typed],
        cwd=tmp_path,
        env={"PATH": "/usr/bin:/bin", "HOME": str(tmp_path)},
        text=True,
        timeout=WAIT_S_MAX,
    )
    assert left.split() == ["1"]
    assert not (tmp_path / "started").exists()
