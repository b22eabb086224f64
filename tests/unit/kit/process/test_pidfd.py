"""Descriptors of processes work on every build of Python."""

from __future__ import annotations

import subprocess
import sys

import pytest

SCRIPT = """
import os, select, subprocess
from decube.kit.process.pidfd import open_pidfd, send_signal

child = subprocess.Popen(["cat"], stdin=subprocess.PIPE)
pidfd = open_pidfd(child.pid)
assert not select.select([pidfd], [], [], 0)[0] and not os.get_inheritable(pidfd)
send_signal(pidfd, 15)
assert select.select([pidfd], [], [], 60)[0]
print(child.wait())
try:
    open_pidfd(child.pid)
except ProcessLookupError:
    print("gone")
"""


@pytest.mark.requires("Linux")
def test_a_process_is_signalled_and_awaited() -> None:
    output = subprocess.check_output([sys.executable, "-B", "-c", SCRIPT], text=True)
    assert output.split() == ["-15", "gone"]
