"""Writes a small data directory and snapshots, as a user of this version has them.

    python -m tests.compatibility.write_data tests/compatibility/released/f73360d

This was run on that version; `test_data.py` opens the result with today's code. The log is
kept as `kill -9` leaves it, with one checkpoint from an earlier clean stop.
"""

from __future__ import annotations

import json
import subprocess
import sys
import tarfile
from pathlib import Path
from tempfile import TemporaryDirectory

import pyrage
from tools.servers import DECUBE, NodeProcess

KEEP_HISTORY = {"DECUBE_ETCD_AUTO_COMPACTION_RETENTION": "0s"}
KEY_FILE = "age-key.txt"


def decube(server: NodeProcess, *arguments: str) -> str:
    """Run a client command and return its output."""
    command = [str(DECUBE), *arguments]
    environment = {
        "DECUBE_ADDRESS": server.rest_address,
        "DECUBE_ENDPOINTS": server.etcd_address,
        "PATH": "/usr/bin:/bin",
    }
    done = subprocess.run(command, env=environment, check=True, capture_output=True, text=True)
    return done.stdout


def write(server: NodeProcess) -> None:
    """Write all that the next start must have."""
    decube(server, "kv", "put", "greeting", "first")
    decube(server, "kv", "put", "greeting", "second")
    decube(server, "kv", "put", "deleted", "x")
    decube(server, "kv", "del", "deleted")
    decube(server, "pods", "create", "web", "--label", "app=nginx", "--node-name", "node-1")
    decube(server, "pods", "create", "db", "-n", "prod", "--annotation", "note=größer")
    decube(server, "leases", "create", "me", "--name", "leader", "--ttl", "24h")
    decube(server, "snapshots", "create", "compressed", "--metadata", "reason=test")


def state(server: NodeProcess) -> dict[str, object]:
    """Return what the server has, as its clients see it."""
    return {
        "history": decube(server, "kv", "get", "greeting", "--rev", "2"),
        "keys": json.loads(decube(server, "kv", "get", "", "--prefix", "-o", "json")),
        "pods": json.loads(decube(server, "pods", "list", "-A", "-o", "json")),
        "leases": json.loads(decube(server, "leases", "list", "-o", "json")),
        "snapshots": json.loads(decube(server, "snapshots", "list", "-o", "json")),
    }


def main(target: Path) -> None:
    """Write `data.tar.xz`, `state.json` with what is in it, and the key of its last snapshot."""
    key = pyrage.x25519.Identity.generate()
    (target / KEY_FILE).write_text(f"{key}\n")
    with TemporaryDirectory() as scratch, NodeProcess(Path(scratch)) as server:
        own = server.environment
        server.environment = {**own, **KEEP_HISTORY, "DECUBE_SNAPSHOT_COMPRESSION": "true"}
        server.ensure_started()
        write(server)
        server.stop()
        recipients = {"DECUBE_SNAPSHOT_ENCRYPTION_RECIPIENTS": str(key.to_public())}
        server.environment = {**own, **KEEP_HISTORY, **recipients}
        server.ensure_started()
        decube(server, "kv", "put", "after-the-checkpoint", "x")
        decube(server, "snapshots", "create", "encrypted")
        found = json.dumps(state(server), indent=1, ensure_ascii=False, sort_keys=True)
        (target / "state.json").write_text(found + "\n")
        server.kill()
        with tarfile.open(target / "data.tar.xz", "w:xz") as archive:
            archive.add(Path(scratch) / "data", "data")


if __name__ == "__main__":
    main(Path(sys.argv[1]))
