"""Clusters of three members: plain etcd, started by hand, and machines that DeCube manages."""

from __future__ import annotations

import http.client
import json
import os
import shutil
import signal
import subprocess
import time
from base64 import b64encode
from pathlib import Path
from typing import TYPE_CHECKING, Any, Self

from tools.ports import free_port
from tools.servers import DECUBE, PEERS

if TYPE_CHECKING:
    from collections.abc import Callable

WAIT_S_MAX = 120.0
CALL_S_MAX = 5.0
WRITE_S_MAX = 0.2
POLL_S = 0.01
OK = 200


class Member:
    """One machine: a directory, three ports, and the process that runs it."""

    def __init__(self, directory: Path, number: int) -> None:
        self.name = f"m{number}"
        self.directory = directory / self.name
        self.client, self.peer, self.gossip = free_port(), free_port(), free_port()
        self.process: subprocess.Popen[bytes] | None = None

    def start(self, command: list[str]) -> None:
        """Run the machine's program."""
        with self.directory.with_suffix(".log").open("ab") as log:
            self.process = subprocess.Popen(command, stdout=log, stderr=log)

    @property
    def pid(self) -> int:
        """The process of the machine's program."""
        return self.process.pid if self.process else 0

    def call(
        self, path: str, request: dict[str, Any] | None = None, timeout_s: float = CALL_S_MAX
    ) -> dict[str, Any] | None:
        """Call etcd. None if it rejects the call or does not respond."""
        connection = http.client.HTTPConnection("127.0.0.1", self.client, timeout=timeout_s)
        try:
            connection.request("POST", f"/v3/{path}", json.dumps(request or {}))
            response = connection.getresponse()
            found: dict[str, Any] = json.load(response)
        except OSError, ValueError, http.client.HTTPException:
            return None
        finally:
            connection.close()
        return found if response.status == OK else None

    def votes(self) -> bool:
        """Whether etcd responds, knows the leader and has a vote."""
        status = self.call("maintenance/status") or {}
        return bool(status.get("leader") and not status.get("isLearner"))

    def leads(self) -> bool:
        """Whether it is the leader."""
        status = self.call("maintenance/status") or {}
        return bool(status and status.get("leader") == status["header"]["member_id"])

    @property
    def id(self) -> str:
        """The id of the member."""
        status = self.call("maintenance/status") or {}
        return str(status["header"]["member_id"])

    def write(self) -> bool:
        """Write a key. Returns whether that was acknowledged."""
        key = b64encode(b"key").decode()
        return self.call("kv/put", {"key": key, "value": key}, WRITE_S_MAX) is not None


class Trio:
    """Three members of plain etcd. `start_s` is the time until all vote and accept a write."""

    def __init__(self, directory: Path) -> None:
        shutil.rmtree(directory, ignore_errors=True)
        directory.mkdir(parents=True)
        self.directory = directory
        self.members = [Member(directory, number) for number in (1, 2, 3)]
        self.start_s = 0.0

    def __enter__(self) -> Self:
        begun_s = time.monotonic()
        for member in self.members:
            self.run(member)
        wait(lambda: all(member.votes() for member in self.members))
        wait(self.members[0].write)
        self.start_s = time.monotonic() - begun_s
        return self

    def __exit__(self, *_: object) -> None:
        for member in self.members:
            self.kill(member)

    def run(self, member: Member, state: str = "new") -> None:
        """Start a member."""
        members = ",".join(
            f"{member.name}=http://127.0.0.1:{member.peer}" for member in self.members
        )
        client, peer = (f"http://127.0.0.1:{port}" for port in (member.client, member.peer))
        flags = {
            "name": member.name,
            "data-dir": member.directory,
            "listen-client-urls": client,
            "advertise-client-urls": client,
            "listen-peer-urls": peer,
            "initial-advertise-peer-urls": peer,
            "initial-cluster": members,
            "initial-cluster-state": state,
            "log-level": "warn",
        }
        member.start([str(PEERS / "server"), *(f"--{key}={flags[key]}" for key in flags)])

    def kill(self, member: Member) -> None:
        """End a machine without a chance to clean up."""
        if member.process is not None:
            member.process.kill()
            member.process.wait()

    def kill_etcd(self, member: Member) -> None:
        """End etcd."""
        self.kill(member)

    def leader(self) -> Member:
        """Wait for a leader, and return it."""
        wait(lambda: any(member.leads() for member in self.members))
        return next(member for member in self.members if member.leads())


class ManagedTrio(Trio):
    """Three machines that run `decube cluster run`."""

    def run(self, member: Member, state: str = "") -> None:  # noqa: ARG002 - it finds out itself
        """Start the manager of a machine."""
        settings = {
            "apiVersion": "decube/v1",
            "requiredClusterSize": 3,
            "overrideName": member.name,
            "dataDir": str(member.directory),
            "clientAddr": f"127.0.0.1:{member.client}",
            "peerAddr": f"127.0.0.1:{member.peer}",
            "gossipAddr": f"127.0.0.1:{member.gossip}",
            "etcd": {"binary": str(PEERS / "server")},
            "discovery": {
                "initialPeers": [f"127.0.0.1:{member.gossip}" for member in self.members]
            },
            "healthCheckTimeout": "1s",
        }
        config = member.directory.with_suffix(".yaml")
        config.write_text(json.dumps(settings))
        member.start([str(DECUBE), "cluster", "run", "-c", str(config)])

    def kill(self, member: Member) -> None:
        """End a machine: its manager, then etcd."""
        super().kill(member)
        self.kill_etcd(member)

    def kill_etcd(self, member: Member) -> None:
        """End etcd; the manager runs on."""
        try:
            record = json.loads((member.directory / "manager" / "etcd.pid").read_text())
            command = Path(f"/proc/{record['pid']}/cmdline").read_bytes()
            # Another process can have its number by now.
            if f"--data-dir={member.directory}\0".encode() in command:
                os.kill(record["pid"], signal.SIGKILL)
        except FileNotFoundError, ProcessLookupError:
            return


def wait(holds: Callable[[], object]) -> float:
    """Wait for a state; return the seconds."""
    begun_s = time.monotonic()
    while not holds():
        if time.monotonic() - begun_s > WAIT_S_MAX:
            raise TimeoutError("a cluster did not reach the expected state")
        time.sleep(POLL_S)  # noqa: TID251 - polls another process
    return time.monotonic() - begun_s
