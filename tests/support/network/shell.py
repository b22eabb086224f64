"""Runs shell commands, such as `ip` and `nft`, in the network that this thread has entered."""

from __future__ import annotations

import subprocess

from tests.support.tools import require


def shell(script: str) -> str:
    """Run a script whose commands must all succeed, and return its output."""
    require("ip")
    done = subprocess.run(["sh", "-ec", script], capture_output=True, text=True, check=False)
    assert done.returncode == 0, (script, done.stderr)
    return done.stdout
