"""Runs programs of other projects, which `tests.support.tools` finds."""

from __future__ import annotations

import json
import os
import subprocess
from pathlib import Path
from typing import Any

from tests.support.tools import require

ETCD_VERSIONS = ("3.4", "3.5", "3.6", "3.7")
PEERS = Path(__file__).resolve().parents[2] / "tools" / "peers" / "bin"
# The defaults are 2 s, which includes the check of a password, and 5 s.
PATIENT_ETCDCTL = ("--dial-timeout=30s", "--command-timeout=30s")


def peer(name: str) -> str:
    """Return a program that is built from tools/peers."""
    return str(require(name))


def build_copier(directory: Path) -> Path:
    """Build a static controller with client-go's informers, events and leader election."""
    program = directory / "copier"
    subprocess.run(
        [require("go"), "build", "-o", program, "."],
        cwd=PEERS.parent / "copier",
        env={**os.environ, "CGO_ENABLED": "0"},
        check=True,
        timeout=1200,
    )
    return program


def etcd_of(version: str) -> str:
    """Return etcd's server of a minor version."""
    return str(require(f"etcd {version}"))


def restoring_etcd_of(version: str) -> str:
    """Like `etcd_of`, for a test that restores a backup: 3.4 does that with its own etcdctl."""
    if version == "3.4":
        require("etcdctl 3.4")
    return etcd_of(version)


def run_peer(
    program: str, command: str, store: str, *flags: str, timeout_s: float = 100
) -> dict[str, Any]:
    """Run a command of a program in tools/peers on a store; return its JSON output."""
    done = subprocess.run(
        [peer(program), command, f"-store={store}", *flags],
        capture_output=True,
        text=True,
        check=False,
        timeout=timeout_s,
    )
    assert done.returncode == 0, done.stderr
    found: dict[str, Any] = json.loads(done.stdout)
    return found


def etcdctl_of(version: str) -> str:
    """Return etcdctl of a version: 3.7.1 from tools/peers, 3.4.23 from Debian's etcd-client."""
    return peer("etcdctl" if version == "3.7.1" else "etcdctl 3.4")
