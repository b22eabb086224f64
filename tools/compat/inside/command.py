"""Replaces a release's `cli/main.py`: commands in the process of a test become today's command."""

from __future__ import annotations

import subprocess
import sys
from typing import TYPE_CHECKING

from tools.servers import DECUBE

if TYPE_CHECKING:
    from collections.abc import Sequence


def run(arguments: Sequence[str]) -> int:
    """Run a command with the streams that the test has put into `sys`, and return its exit code."""
    try:
        typed = sys.stdin.buffer.read()
    except OSError:  # pytest's own input
        typed = b""
    done = subprocess.run([DECUBE, *arguments], input=typed, capture_output=True, check=False)
    sys.stdout.write(done.stdout.decode())
    sys.stderr.write(done.stderr.decode())
    return done.returncode
