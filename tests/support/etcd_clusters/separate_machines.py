"""Machines of a managed etcd cluster, each with its own network, disk and power switch."""

from __future__ import annotations

import contextlib
import json
import os
import shutil
import signal
import subprocess
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from tests.support.etcd_clusters.managed_cluster import ManagedMachine
from tests.support.network.switch import Switch
from tests.support.peers import etcd_of
from tests.support.waiting import wait_until
from tools.servers import DECUBE

from decube.etcd_clusters.backups.locations import FOLDER

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from tests.support.network.switch import MachineNetwork

CLIENT_PORT: Final = 2379
GOSSIP_PORT: Final = 7980
# Writes per second of a slow disk. etcd needs several for each sync.
_SLOW_WRITES: Final = 60
_THROTTLES: Final = Path("/sys/fs/cgroup/blkio")


class SeparateMachine(ManagedMachine):
    """A machine with default ports. Its faults end with `heal`."""

    def __init__(self, name: str, directory: Path, etcd: str, network: MachineNetwork) -> None:
        super().__init__(name, directory, etcd)
        self.network = network
        self.host, self.client_port = network.address, CLIENT_PORT
        for key in ("clientAddr", "peerAddr", "gossipAddr", "unsafeNoFsync"):
            del self.settings[key]
        self._throttle = _THROTTLES / f"decube-test-{os.getpid()}-{name}"

    @property
    def version(self) -> str:
        """The minor version of its etcd; empty if it does not respond."""
        status = self.status()
        return str(status["version"]).rpartition(".")[0] if status else ""

    @property
    def is_on(self) -> bool:
        """Whether its manager runs."""
        return self._manager is not None and self._manager.poll() is None

    @property
    def waits_for(self) -> str:
        """What the next automatic change waits for, or why the cluster is not healthy."""
        command = [DECUBE, "cluster", "status", "-o", "json", "--config", self.config]
        done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=60)
        status = json.loads(done.stdout)
        return str(status["waits_for"] or status["reason"])

    def start(self) -> None:
        """Start the manager in the network of this machine."""
        with self.network.entered():
            super().start()

    def signal_all(self, number: signal.Signals) -> None:
        """Send a signal to all processes."""
        for pid in self.network.processes():
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, number)

    def cut_power(self) -> None:
        """End all processes at once."""

        def are_gone() -> bool:
            self.signal_all(signal.SIGKILL)
            return not self.network.processes()

        wait_until(are_gone, f"all processes of {self.name} have ended")
        if self._manager is not None:
            self._manager.wait()
            self._manager = None

    def lose_everything(self) -> None:
        """Replace the disk by an empty one, while the machine is off."""
        shutil.rmtree(self.directory, ignore_errors=True)

    def slow_disk(self) -> bool:
        """Limit the writes per second. Returns whether this system can do it (cgroup v1)."""
        device = self.directory.parent.stat().st_dev
        try:
            self._throttle.mkdir(exist_ok=True)
            limit = f"{os.major(device)}:{os.minor(device)} {_SLOW_WRITES}"
            (self._throttle / "blkio.throttle.write_iops_device").write_text(limit)
            for pid in self.network.processes():
                (self._throttle / "cgroup.procs").write_text(str(pid))
        except OSError:
            return False
        return True

    def heal(self) -> None:
        """End all faults of the network and the disk, and let all processes run."""
        self.network.heal()
        self._leave_throttle()
        self.signal_all(signal.SIGCONT)

    def _leave_throttle(self) -> None:
        def is_removed() -> bool:
            for pid in (self._throttle / "cgroup.procs").read_text().split():
                with contextlib.suppress(ProcessLookupError):
                    (_THROTTLES / "cgroup.procs").write_text(pid)
            # It is busy if the manager has started a program meanwhile, or one is still ending.
            with contextlib.suppress(OSError):
                self._throttle.rmdir()
            return not self._throttle.exists()

        if self._throttle.exists():
            wait_until(is_removed, f"the disk of {self.name} is fast again")

    def close(self) -> None:
        """End all processes."""
        self.cut_power()
        self._leave_throttle()


class SeparateMachines:
    """The machines of one cluster. Those in `machines` are to be members."""

    def __init__(self, directory: Path, switch: Switch, versions: Sequence[str]) -> None:
        self._directory = directory
        self._switch = switch
        self.versions = versions
        programs = directory / "opt"
        programs.mkdir()
        for version in versions:
            (programs / f"etcd-{version}").symlink_to(etcd_of(version))
        self._etcd = str(programs / f"etcd-{versions[0]}")
        self.backups = directory / "backups"
        self.backups.mkdir()
        self.all: list[SeparateMachine] = []
        self.machines: list[SeparateMachine] = []
        self.common: dict[str, Any] = {
            "requiredClusterSize": 3,
            "healthCheckTimeout": "5s",
            "restore": "auto",
            "snapshot": {"location": str(self.backups), "interval": "3s"},
            "etcd": {"binary": self._etcd, "binaries": str(programs)},
            "gossip": {"keys": ["the secret of this test"]},
        }

    def add(self) -> SeparateMachine:
        """Add an empty machine, and do not start it."""
        name = f"m{len(self.all) + 1}"
        machine = SeparateMachine(name, self._directory / name, self._etcd, self._switch.add())
        self.all.append(machine)
        self.machines.append(machine)
        return machine

    def start(self, *machines: SeparateMachine) -> None:
        """Start the machines that are off, by default all. Each looks for the present ones."""
        seeds = [f"{peer.host}:{GOSSIP_PORT}" for peer in self.machines]
        self.common["discovery"] = {"initialPeers": seeds}
        for machine in machines or self.machines:
            if not machine.is_on:
                machine.settings.update(self.common)
                machine.start()

    def heal(self) -> None:
        """End all faults, and start the machines that are off."""
        for machine in self.machines:
            machine.heal()
        self.start()

    def replace(self, gone: SeparateMachine) -> SeparateMachine:
        """Turn a machine off for good, and return a new one in its place."""
        gone.cut_power()
        self.machines.remove(gone)
        return self.add()

    @property
    def saved_revision(self) -> int:
        """The revision of the newest backup; 0 without one."""
        manifests = []
        for path in self.backups.glob(f"{FOLDER}/*/manifest.json"):
            with contextlib.suppress(FileNotFoundError):  # deleted by a manager
                manifests.append(json.loads(path.read_bytes()))
        newest = max(manifests, key=lambda found: found["created_at"], default={"revision": 0})
        return int(newest["revision"])

    @property
    def names(self) -> list[str]:
        """The sorted names of the machines."""
        return sorted(machine.name for machine in self.machines)

    @property
    def urls(self) -> list[str]:
        """The client URLs of the machines."""
        return [f"http://{machine.host}:{CLIENT_PORT}" for machine in self.machines]


@contextmanager
def separate_machines(
    directory: Path, size: int = 3, *, versions: Sequence[str] = ("3.7",)
) -> Iterator[SeparateMachines]:
    """Provide machines on one switch. The block runs in the network of the test.

    Each machine has these versions of etcd, and starts with the first.
    """
    switch = Switch()
    machines = SeparateMachines(directory, switch, versions)
    try:
        for _ in range(size):
            machines.add()
        with switch.entered():
            yield machines
    finally:
        for machine in machines.all:
            machine.close()
        switch.close()
