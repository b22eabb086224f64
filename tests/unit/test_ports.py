"""The ports that tests and benchmarks give to their servers."""

from __future__ import annotations

import subprocess
import sys

from tools.servers import ROOT

PORTS = 120  # more than two blocks
# Late in a run, the processes of other tests hold most blocks of the usual range.
START = """\
from tools import ports
from tools.ports import free_port
ports._PORTS, ports._BLOCK = range(61_000, 65_000), 50
"""
PROGRAM = f"""\
{START}
print(*(free_port() for _ in range({PORTS})))
input()
"""


def ports_of_two(program: str) -> list[str]:
    """Return the ports that two processes have at the same time."""
    processes = [
        subprocess.Popen(
            [sys.executable, "-c", program],
            cwd=ROOT,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        )
        for _ in range(2)
    ]
    given: list[str] = []
    for process in processes:
        assert process.stdout is not None
        given += process.stdout.readline().split()
    for process in processes:
        process.communicate("\n")
        assert process.returncode == 0
    return given


def test_concurrent_processes_get_different_ports() -> None:
    given = ports_of_two(PROGRAM)
    assert len(set(given)) == len(given) == 2 * PORTS
