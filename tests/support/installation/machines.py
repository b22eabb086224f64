"""Blank machines: a minimal Debian with systemd as process 1, without Python or a runtime.

Each has its own disk, processes, cgroups and address, and reaches only the others and the test. The
directory `Lab.media` is `/media` on all of them. A power cut kills all processes, but unlike a real
one it does not lose data that was written without `fsync`.
"""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final, Self

from tests.support.dev import descendants
from tests.support.network.switch import Switch
from tests.support.tools import require
from tests.support.waiting import wait_until
from tools.signals import restore_signals

from decube.kit.ids import RandomIds

if TYPE_CHECKING:
    from collections.abc import Mapping

    from tests.support.network.switch import MachineNetwork

_BOOT: Final = Path(__file__).with_name("boot.sh")
_NETWORK: Final = "172.30.0"
_CGROUPS: Final = Path("/sys/fs/cgroup")
_NAMESPACES: Final = ("--mount", "--pid", "--uts", "--ipc", "--cgroup")
_SHUTDOWN_S_MAX: Final = 180
_ENVIRONMENT: Final = {"PATH": "/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", "HOME": "/root"}


class Lab:
    """Machines on one switch. Leaving the context removes them with their disks."""

    def __init__(
        self, directory: Path, *, has_boot_ids: bool = False, root: str = "Debian root"
    ) -> None:
        """With `has_boot_ids`, each boot has its own id, instead of that of the host's kernel."""
        self.directory = directory
        self.has_boot_ids = has_boot_ids
        self.base_root = require(root)
        self.cpu_weight = 1
        """On a busy host, a machine gets as much CPU time as this many of the host's threads."""
        self.shared: list[Path] = []
        """Directories of the host that machines can read, at the same paths."""
        self.switch = Switch(_NETWORK)
        self.media = directory / "media"
        self.media.mkdir(parents=True, exist_ok=True)
        self.machines: list[Machine] = []

    def add(self, files: Mapping[str, str] | None = None) -> Machine:
        """Boot a blank machine, whose disk also has these texts by absolute path."""
        machine = Machine(self, f"m{len(self.machines) + 1}", self.switch.add())
        for name, text in (files or {}).items():
            file = self.directory / machine.name / "upper" / name.lstrip("/")
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_text(text)
        self.machines.append(machine)
        machine.boot()
        return machine

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        for machine in self.machines:
            machine.cut_power()
            machine.erase_disk()
        self.switch.close()


class Machine:
    """One machine of a `Lab`."""

    def __init__(self, lab: Lab, name: str, network: MachineNetwork) -> None:
        self.name = name
        self.network = network
        self.address = network.address
        self._lab = lab
        self._disk = lab.directory / name
        self._cgroups = [path / f"lab-{os.getpid()}-{id(self):x}" for path in _hierarchies()]
        self._unshare: subprocess.Popen[bytes] | None = None
        self._init = 0
        self._is_unplugged = False

    @property
    def is_on(self) -> bool:
        return self._unshare is not None

    @property
    def has_shut_down(self) -> bool:
        """Whether its systemd has ended, as for a reboot. `cut_power` and `boot` complete that."""
        return self._unshare is not None and self._unshare.poll() is not None

    def assert_reboots_only_itself(self, unit: str) -> None:
        """Check that a service can reach no other systemd, and no other kernel's reboot.

        In a pid namespace of its own, reboot(2) only ends process 1 of that namespace.
        """
        init = Path(f"/proc/{self._init}")
        assert (init / "comm").read_text() == "systemd\n"
        pid = f"$(systemctl show --value --property=MainPID {unit})"
        for kind in ("pid", "mnt", "net", "ipc"):
            own = str((init / "ns" / kind).readlink())
            assert own != str(Path("/proc/self/ns", kind).readlink())
            script = f"until readlink /proc/{pid}/ns/{kind}; do sleep 0.2; done"  # It may restart.
            assert self.run(script, timeout_s=60).strip() == own
        # The sockets of systemd and D-Bus are in /run.
        assert self.path("/run").stat().st_dev != Path("/run").stat().st_dev
        assert self.run("systemd-detect-virt --container; touch /run/own").strip() != "none"
        assert not Path("/run/own").exists()

    def boot(self) -> None:
        """Start the machine from its disk, and wait until systemd accepts commands."""
        if self._is_unplugged:
            self.network, self._is_unplugged = self._lab.switch.reset(self.network), False
        for name in ("upper", "work", "root", "var"):
            (self._disk / name).mkdir(parents=True, exist_ok=True)
        if self._lab.has_boot_ids:
            (self._disk / "boot-id").write_text(f"{RandomIds().uid()}\n")
        for cgroup in self._cgroups:
            _create_cgroup(cgroup, self._lab.cpu_weight)
        controllers = " ".join(path.name for path in _hierarchies() if (path / "tasks").exists())
        boot = (_BOOT, self.name, self._lab.base_root, self._disk, self._lab.media, controllers)
        console = self._disk / "console"
        with self.network.entered(), console.open("wb") as output:
            self._unshare = process = subprocess.Popen(
                ["unshare", *_NAMESPACES, "--kill-child", *boot, *self._lab.shared],
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                start_new_session=True,
                preexec_fn=self._enter_cgroups,  # noqa: PLW1509 - it only calls the system
            )

        def is_up() -> bool:
            assert process.poll() is None, console.read_text()
            children = Path(f"/proc/{process.pid}/task/{process.pid}/children").read_text()
            self._init = int(children or 0)
            sockets = (self.path("/run/systemd/private"), self.path("/run/dbus/system_bus_socket"))
            is_systemd = self._init and Path(f"/proc/{self._init}/comm").read_text() == "systemd\n"
            return bool(is_systemd) and all(path.exists() for path in sockets)

        wait_until(is_up, f"{self.name} has booted")

    def path(self, absolute: str) -> Path:
        """Return a file of the running machine. Absolute symbolic links lead out of it."""
        return Path(f"/proc/{self._init}/root{absolute}")

    def processes(self) -> list[int]:
        """Return the processes of the running machine, with those of its containers."""
        return descendants(self._init)

    def attempt(
        self, script: str, given: str = "", timeout_s: float = 600
    ) -> subprocess.CompletedProcess[str]:
        """Run a shell script as root, with `given` as its input."""
        return subprocess.run(
            ["nsenter", "--all", "--target", str(self._init), "bash", "-ec", script],
            input=given,
            capture_output=True,
            text=True,
            check=False,
            env=_ENVIRONMENT,
            timeout=timeout_s,
            preexec_fn=restore_signals,
        )

    def run(self, script: str, given: str = "", timeout_s: float = 600) -> str:
        """Run a shell script that must succeed, and return its output."""
        done = self.attempt(script, given, timeout_s)
        assert done.returncode == 0, f"{self.name}: {script}\n{done.stdout}{done.stderr}"
        return done.stdout

    def cut_power(self) -> None:
        """Kill all processes, and lose `/run` and the network's state. The disk stays."""
        if self._unshare is None:
            return
        if self._unshare.poll() is None:
            self._freeze_services()
            os.kill(self._init or self._unshare.pid, signal.SIGKILL)
        wait_until(self._has_ended, f"{self.name} is off")
        self._unshare, self._init = None, 0
        if not self._is_unplugged:
            self.network = self._lab.switch.reset(self.network)
        wait_until(self._remove_cgroups, f"the processes of {self.name} have ended")

    def die(self) -> None:
        """Like `cut_power`, after which the lab's kernel would still respond to pings and SYNs."""
        self.network.unplug()
        self._is_unplugged = True
        self.cut_power()

    def power_off(self) -> None:
        """Shut the machine down in order, and wait until it is off."""
        assert self._unshare is not None
        self.attempt("systemctl poweroff")
        self._unshare.wait(_SHUTDOWN_S_MAX)
        self.cut_power()

    def erase_disk(self) -> None:
        """Make a machine that is off blank again."""
        assert not self.is_on
        shutil.rmtree(self._disk, ignore_errors=True)

    def _freeze_services(self) -> None:
        """Otherwise they outlive systemd by a moment, and can record its end as a failure."""
        for cgroup in self._cgroups:
            for directory, _, _ in os.walk(cgroup / "system.slice"):
                with suppress(OSError):  # The service has ended.
                    for pid in Path(directory, "cgroup.procs").read_text().split():
                        os.kill(int(pid), signal.SIGSTOP)

    def _has_ended(self) -> bool:
        """With cgroup v1, a pod that is frozen for a copy dies only once it is thawed."""
        for cgroup in self._cgroups:
            for state in cgroup.glob("**/freezer.state"):
                with suppress(OSError):
                    state.write_text("THAWED")
        return self._unshare is None or self._unshare.poll() is not None

    def _enter_cgroups(self) -> None:
        restore_signals()
        for cgroup in self._cgroups:
            (cgroup / "cgroup.procs").write_text("0")

    def _remove_cgroups(self) -> bool:
        for cgroup in self._cgroups:
            for directory, _, _ in os.walk(cgroup, topdown=False):
                with suppress(OSError):
                    Path(directory).rmdir()
        return not any(cgroup.exists() for cgroup in self._cgroups)


def _hierarchies() -> list[Path]:
    """Return the root of cgroup v2, or those of v1 with `unified`, where systemd tracks units."""
    if (_CGROUPS / "cgroup.controllers").exists():
        return [_CGROUPS]
    roots = (path.parent for path in _CGROUPS.glob("*/cgroup.procs"))
    return sorted(root for root in roots if not root.is_symlink())


def _create_cgroup(cgroup: Path, cpu_weight: int) -> None:
    cgroup.mkdir()
    for name, of_thread in (("cpu.shares", 1024), ("cpu.weight", 100)):
        if (cgroup / name).exists():
            (cgroup / name).write_text(str(cpu_weight * of_thread))
    if cgroup.parent.name == "cpuset":
        for name in ("cpuset.cpus", "cpuset.mems"):
            (cgroup / name).write_text((cgroup.parent / name).read_text())
