"""Machines of a managed etcd cluster: `decube cluster run` processes on loopback."""

from __future__ import annotations

import base64
import contextlib
import json
import os
import shutil
import signal
import ssl
import subprocess
import tempfile
import urllib.error
import urllib.request
from contextlib import contextmanager, suppress
from http import HTTPStatus
from typing import TYPE_CHECKING, Any

import yaml
from tests.support.cli import InnerCli
from tests.support.etcd_clusters.etcd_pid import etcd_of_manager
from tests.support.peers import restoring_etcd_of
from tests.support.processes.systemd_unit import command_under
from tests.support.waiting import wait_until
from tools.ports import free_port
from tools.servers import DECUBE

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping
    from pathlib import Path


class ManagedMachine:
    """One machine: its manager, its disk and its addresses."""

    def __init__(self, name: str, directory: Path, etcd: str) -> None:
        self.name = name
        self.host = "127.0.0.1"
        self.directory = directory
        self.log = directory.with_suffix(".log")
        self._log_size_at_start = 0
        self.config = directory.with_suffix(".yaml")
        self.client_port, self.peer_port, self.gossip_port = free_port(), free_port(), free_port()
        self.settings: dict[str, Any] = {
            "apiVersion": "decube/v1",
            "overrideName": name,
            "dataDir": str(directory),
            "clientAddr": f"127.0.0.1:{self.client_port}",
            "peerAddr": f"127.0.0.1:{self.peer_port}",
            "gossipAddr": f"127.0.0.1:{self.gossip_port}",
            "etcd": {"binary": etcd},
            # Tests must not wait for the disk.
            "unsafeNoFsync": True,
        }
        # A unit of systemd, whose filter of system calls applies.
        self.unit: Path | None = None
        # The directory of its certificates, if it uses TLS.
        self.certificates: Path | None = None
        self._manager: subprocess.Popen[bytes] | None = None

    def start(self) -> None:
        """Start the manager."""
        self.config.write_text(yaml.safe_dump(self.settings))
        with self.log.open("ab") as log:
            self._log_size_at_start = log.tell()
            command = [str(DECUBE), "cluster", "run", "--verbose", "--config", str(self.config)]
            if self.unit is not None:
                command = command_under(self.unit, command)
            # On one core, etcd needs a third less CPU time.
            environment = {**os.environ, "GOMAXPROCS": "1"}
            self._manager = subprocess.Popen(command, env=environment, stdout=log, stderr=log)

    def run(self, *arguments: str, code: int = 0) -> str:
        """Run a command of `decube cluster` on this machine. Returns its output."""
        done = subprocess.run(
            [DECUBE, "cluster", *arguments, "--config", self.config],
            capture_output=True,
            text=True,
            check=False,
            timeout=100,
        )
        assert done.returncode == code, (arguments, done.returncode, done.stdout, done.stderr)
        return done.stdout + done.stderr

    def ask(self, *arguments: str, code: int = 0) -> Any:  # noqa: ANN401 - what JSON holds
        """Run a command with `-o json`, and return what it prints."""
        done = self._run_in_process(*arguments, "-o", "json")
        assert done.returncode == code, (arguments, done.returncode, done.stdout, done.stderr)
        return json.loads(done.stdout + done.stderr)

    def _run_in_process(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        """Run a command without a process of its own, because waits repeat it."""
        cli = InnerCli(reason="it asks the machine's manager")
        return cli("cluster", *arguments, "--config", str(self.config))

    def wait_until_healthy(self) -> None:
        """Wait until this machine sees a healthy cluster whose members all respond."""

        def is_healthy() -> bool:
            done = self._run_in_process("status", "-o", "json")
            if done.returncode:
                return False
            found = json.loads(done.stdout)
            healthy = [machine for machine in found["machines"] if machine["healthy"]]
            return len(healthy) == found["size"]

        wait_until(is_healthy, f"{self.name} sees a healthy cluster")

    def wait_until_planned(self, *arguments: str, text: str) -> None:
        """Wait until the plan of a command has a text. It depends on what gossip has brought."""
        wait_until(
            lambda: text in self._run_in_process(*arguments, "--dry-run", "-o", "json").stdout,
            f"{self.name} plans: {text}",
        )

    @property
    def manager_pid(self) -> int:
        """The process of the manager."""
        assert self._manager is not None
        return self._manager.pid

    def stop(self) -> int:
        """Stop the manager, and with it etcd. Returns the exit code."""
        assert self._manager is not None
        self._manager.terminate()
        return self._manager.wait(timeout=30)

    def kill_manager(self) -> None:
        """End the manager without any chance to clean up. etcd runs on."""
        assert self._manager is not None
        self._manager.kill()
        self._manager.wait()

    def kill_etcd(self) -> None:
        """End etcd; the manager runs on."""
        os.kill(self.etcd_pid, signal.SIGKILL)

    @property
    def etcd_pid(self) -> int:
        """The process of etcd."""
        return etcd_of_manager(self.directory / "manager")

    def lose_disk(self) -> None:
        """Delete etcd's data, as a replaced disk would, and end etcd."""
        pid = self.etcd_pid
        self.remove_at_once(self.directory / "member")
        os.kill(pid, signal.SIGKILL)

    def remove_at_once(self, directory: Path) -> None:
        """Move a directory away. Deleting it would fail if etcd still creates files in it."""
        directory.rename(tempfile.mkdtemp(prefix="lost-", dir=self.directory.parent))

    def cut_power(self) -> None:
        """End the manager and etcd at once."""
        self.kill_manager()
        with contextlib.suppress(ProcessLookupError):
            self.kill_etcd()

    def call(self, path: str, request: Mapping[str, object] | None = None) -> dict[str, Any]:
        """Call the gateway of this machine's etcd. Raises `OSError` if it does not respond."""
        scheme = "https" if self.certificates else "http"
        url = f"{scheme}://{self.host}:{self.client_port}/v3/{path}"
        body = json.dumps(request or {}).encode()
        opened = urllib.request.urlopen(url, data=body, timeout=5, context=self._tls())  # noqa: S310 - ours
        with opened as response:
            found: dict[str, Any] = json.load(response)
        return found

    def _call_patiently(self, path: str, request: Mapping[str, object]) -> dict[str, Any]:
        """Call the gateway again after a timeout or an election, as clients of etcd do."""
        responses = []

        def responds() -> bool:
            try:
                responses.append(self.call(path, request))
            except TimeoutError:
                return False
            except urllib.error.HTTPError as error:
                if error.code < HTTPStatus.INTERNAL_SERVER_ERROR:
                    raise
                return False
            return True

        wait_until(responds, f"{self.name} responds to {path}")
        return responses[0]

    def use_tls(self, ca: Path) -> None:
        """Give the machine the CA of a directory, with its key."""
        self.certificates = self.directory.with_suffix(".certs")
        shutil.copytree(ca, self.certificates)
        self.settings["caCert"] = str(self.certificates / "ca.crt")
        self.settings["caKey"] = str(self.certificates / "ca.key")

    def _tls(self) -> ssl.SSLContext | None:
        if self.certificates is None:
            return None
        context = ssl.create_default_context(cafile=self.certificates / "ca.crt")
        context.load_cert_chain(self.certificates / "client.crt", self.certificates / "client.key")
        return context

    def put(self, key: str, value: str) -> int:
        """Write a key and return its revision."""
        request = {"key": _base64(key), "value": _base64(value)}
        return int(self._call_patiently("kv/put", request)["header"]["revision"])

    def get(self, key: str) -> str | None:
        """Read a key."""
        found = self._call_patiently("kv/range", {"key": _base64(key)}).get("kvs")
        return _text(found[0]["value"]) if found else None

    def count(self, prefix: str) -> int:
        """Return how many keys begin with a prefix."""
        after = prefix[:-1] + chr(ord(prefix[-1]) + 1)
        request = {"key": _base64(prefix), "range_end": _base64(after), "count_only": True}
        return int(self.call("kv/range", request).get("count", 0))

    def status(self) -> dict[str, Any] | None:
        """Return the state of etcd, None if it does not respond."""
        try:
            return self.call("maintenance/status")
        except OSError, ValueError:
            return None

    @property
    def is_voting(self) -> bool:
        """Whether etcd responds, has a vote, and knows the leader."""
        status = self.status()
        return bool(status and status.get("leader") and not status.get("isLearner"))

    @property
    def leads(self) -> bool:
        """Whether this member is the leader."""
        status = self.status()
        return bool(status and status.get("leader") == status["header"]["member_id"])

    def logged(self, text: str) -> bool:
        """Whether the manager has logged a text."""
        return text in self.log.read_text(errors="replace")

    def logged_since_start(self, text: str) -> bool:
        """Whether the manager has logged a text since its last start."""
        return text.encode() in self.log.read_bytes()[self._log_size_at_start :]

    def logged_errors(self) -> list[str]:
        """Return the lines that the manager has logged as errors."""
        lines = self.log.read_text(errors="replace").splitlines()
        return [line for line in lines if '"level": "error"' in line]

    def close(self) -> None:
        """End all processes of the machine."""
        if self._manager is not None and self._manager.poll() is None:
            self.kill_manager()
        try:
            os.kill(self.etcd_pid, signal.SIGKILL)
        except FileNotFoundError, ProcessLookupError:
            return


class ManagedCluster:
    """Several machines with the same settings."""

    def __init__(self, directory: Path, size: int, *, etcd_version: str = "3.7") -> None:
        self._directory = directory
        self._size = size
        self._etcd = restoring_etcd_of(etcd_version)
        self.etcd: dict[str, Any] = {"binary": self._etcd}
        self.machines: list[ManagedMachine] = []
        self.common: dict[str, Any] = {"requiredClusterSize": size}
        for _ in range(size):
            self.add()

    def add(self) -> ManagedMachine:
        """Add an empty machine, and do not start it."""
        number = len(self.machines) + 1
        machine = ManagedMachine(f"m{number}", self._directory / f"m{number}", self._etcd)
        self.machines.append(machine)
        seeds = [f"127.0.0.1:{peer.gossip_port}" for peer in self.machines]
        self.common["discovery"] = {"initialPeers": seeds}
        return machine

    def start(self, *machines: ManagedMachine) -> None:
        """Start machines, by default all."""
        for machine in machines or self.machines:
            machine.settings.update(self.common)
            machine.start()

    def wait_until_complete(self, *machines: ManagedMachine) -> None:
        """Wait until the etcd of each machine votes, by default of all."""
        for machine in machines or self.machines:
            wait_until(lambda machine=machine: machine.is_voting, f"{machine.name} votes")

    def form(self) -> None:
        """Start all machines, and wait until each member votes and its manager has recorded it."""
        self.start()
        self.wait_until_complete()
        wait_until(
            lambda: all(machine.logged_since_start('"etcd runs"') for machine in self.machines),
            "the managers know their members",
        )

    @property
    def leader(self) -> ManagedMachine:
        """The machine whose member leads."""
        found: list[ManagedMachine] = []

        def look() -> bool:
            found[:] = [machine for machine in self.machines if machine.leads]
            return len(found) == 1

        wait_until(look, "one member leads")
        return found[0]

    @property
    def followers(self) -> list[ManagedMachine]:
        """The machines whose members do not lead."""
        leader = self.leader
        return [machine for machine in self.machines if machine is not leader]

    def put(self, key: str, value: str) -> None:
        """Write a key through any member, as a client that knows all of them."""

        def write() -> bool:
            for machine in self.machines:
                with suppress(OSError):
                    machine.call("kv/put", {"key": _base64(key), "value": _base64(value)})
                    return True
            return False

        wait_until(write, f"a member accepts {key}")

    def member_names(self) -> list[str]:
        """Return the names in the member list."""
        members = self.leader.call("cluster/member/list")["members"]
        return sorted(member.get("name", "") for member in members)


@contextmanager
def managed_cluster(
    directory: Path, size: int = 3, *, etcd_version: str = "3.7"
) -> Iterator[ManagedCluster]:
    """Provide a cluster whose processes end with the block."""
    cluster = ManagedCluster(directory, size, etcd_version=etcd_version)
    try:
        yield cluster
    finally:
        for machine in cluster.machines:
            machine.close()


def _base64(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


def _text(encoded: str) -> str:
    return base64.b64decode(encoded).decode()
