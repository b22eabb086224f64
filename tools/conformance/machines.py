"""Machines made of namespaces, in which programs run with their default paths and ports.

A machine has its own network, mounts, processes, host name and cgroups. Its state is in files, so
that another process can enter or stop it. All its processes and mounts end with its process 1.
"""

from __future__ import annotations

import os
import signal
import subprocess
import time
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final, Literal

from tools.signals import restore_signals

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

_BOOT_SCRIPT: Final = Path(__file__).with_name("boot.sh")
_CGROUPS: Final = Path("/sys/fs/cgroup")
_NAMESPACES: Final = ("--net", "--mount", "--pid", "--uts", "--ipc")
_JOIN_CGROUPS: Final = 'for cgroup in $0; do echo $$ > "$cgroup/cgroup.procs"; done; exec "$@"'
_CPU_WEIGHTS: Final = {"control": 4, "node": 2}
"""In processes of the host. With a cgroup's default of one, a busy host starves a machine."""
_CPU_WEIGHT_UNITS: Final = {"cpu.shares": 1024, "cpu.weight": 100}
_WAIT_S_MAX: Final = 300.0
_POLL_INTERVAL_S: Final = 0.2


class LabError(Exception):
    """The lab cannot do what was asked. The message says what to do."""


class Machine:
    """A machine whose files are in `disk`. Its programs get only the given `environment`."""

    def __init__(self, disk: Path, environment: Mapping[str, str]) -> None:
        self.name = disk.name
        self.disk = disk
        self._environment = environment
        self._unshare: subprocess.Popen[bytes] | None = None
        self._hierarchies = _cgroup_v1_hierarchies()
        cgroup = f"{disk.parent.name}-{disk.name}"
        self._cgroups = [_CGROUPS / hierarchy / cgroup for hierarchy in self._hierarchies or ("",)]

    @property
    def pid(self) -> int | None:
        """The host's id of process 1, if the machine runs."""
        with suppress(OSError, ValueError):
            parent = int((self.disk / "pid").read_text())
            pid = int(Path(f"/proc/{parent}/task/{parent}/children").read_text())
            # Another process can have the id by now.
            if Path(f"/proc/{pid}/root/run/booted").read_text().strip() == str(self.disk):
                return pid
        return None

    def path(self, inside: str) -> Path:
        """Return the path by which the host reaches a file of the running machine."""
        return Path(f"/proc/{self._require_pid()}/root{inside}")

    def boot(self, role: Literal["control", "node"], name_server: str, *, is_kept: bool) -> None:
        """Start the machine without a network link. Unless `is_kept`, it ends with this thread."""
        self.disk.mkdir()
        (self.disk / "resolv.conf").write_text(f"nameserver {name_server}\n")
        for cgroup in self._cgroups:
            _create_cgroup(cgroup, _CPU_WEIGHTS[role])
        command = [
            *(() if is_kept else ("setpriv", "--pdeathsig", "KILL")),
            *("unshare", *_NAMESPACES, "--fork", "--kill-child", "--mount-proc"),
            *_in_cgroups(self._cgroups),
            *("unshare", "--cgroup", str(_BOOT_SCRIPT), self.name, str(self.disk), role),
            " ".join(self._hierarchies),
        ]
        console = self.disk / "console"
        process = self._unshare = _spawn(command, console)
        (self.disk / "pid").write_text(str(process.pid))
        wait_until(lambda: self.pid or process.poll() is not None, f"{self.name} boots")
        if self.pid is None:
            raise LabError(f"{self.name} does not boot:\n{console.read_text()}")

    def command(self, *command: str | Path, directory: Path = Path("/")) -> list[str]:
        """Return the host's command that runs `command` on the machine."""
        # With cgroup v2, a cgroup that has children cannot have processes. With v1, each thread
        # in it would have the CPU weight of all pods together.
        cgroups = [path / "init" if (path / "init").exists() else path for path in self._cgroups]
        return [
            *_in_cgroups(cgroups),
            *("nsenter", f"--target={self._require_pid()}", *_NAMESPACES, "--cgroup"),
            *("env", "--ignore-environment", f"--chdir={directory}"),
            *(f"{name}={value}" for name, value in self._environment.items()),
            *map(str, command),
        ]

    def run(self, *command: str | Path) -> str:
        """Run a program to its end, and return its output. Raises `LabError` if it fails."""
        done = subprocess.run(self.command(*command), capture_output=True, text=True, check=False)
        if done.returncode:
            raise LabError(f"{' '.join(map(str, command))} failed on {self.name}:\n{done.stderr}")
        return done.stdout

    def succeeds(self, *command: str | Path) -> bool:
        """Run a program to its end, and return whether it succeeded."""
        return not subprocess.run(
            self.command(*command), capture_output=True, check=False
        ).returncode

    def start(self, log: Path, *command: str | Path, directory: Path = Path("/")) -> None:
        """Start a daemon as a child of process 1."""
        _spawn(self.command("setsid", "--fork", *command, directory=directory), log).wait()

    def stop(self) -> None:
        """Kill all processes of the machine, and remove its cgroups."""
        if (pid := self.pid) is not None:
            os.kill(pid, signal.SIGKILL)
        wait_until(self._remove_cgroups, f"all processes of {self.name} have ended")
        if self._unshare is not None:
            self._unshare.kill()
            self._unshare.wait()

    def _remove_cgroups(self) -> bool:
        for cgroup in self._cgroups:
            for directory, _, _ in os.walk(cgroup, topdown=False):
                with suppress(OSError):
                    Path(directory).rmdir()
        return not any(cgroup.exists() for cgroup in self._cgroups)

    def _require_pid(self) -> int:
        if (pid := self.pid) is None:
            raise LabError(f"{self.disk} does not run: start the lab with `up`")
        return pid


def wait_until(holds: Callable[[], object], what: str) -> None:
    """Wait for a state that another process reaches. Raises `LabError` after five minutes."""
    deadline = time.monotonic() + _WAIT_S_MAX
    while not holds():
        if time.monotonic() > deadline:
            raise LabError(f"timeout while waiting until {what}")
        time.sleep(_POLL_INTERVAL_S)  # noqa: TID251 - polls another process


def _spawn(command: list[str], log: Path) -> subprocess.Popen[bytes]:
    """Start a process that Ctrl-C does not reach."""
    with log.open("ab") as output:
        return subprocess.Popen(
            command,
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
            start_new_session=True,
            preexec_fn=restore_signals,  # noqa: PLW1509 - it only calls the system
        )


def _in_cgroups(cgroups: list[Path]) -> list[str]:
    return ["sh", "-ec", _JOIN_CGROUPS, " ".join(map(str, cgroups))]


def _cgroup_v1_hierarchies() -> list[str]:
    return sorted(
        tasks.parent.name for tasks in _CGROUPS.glob("*/tasks") if not tasks.parent.is_symlink()
    )


def _create_cgroup(cgroup: Path, cpu_weight: int) -> None:
    cgroup.mkdir()
    for name, unit in _CPU_WEIGHT_UNITS.items():
        if (cgroup / name).exists():
            (cgroup / name).write_text(str(cpu_weight * unit))
    if (cgroup / "cpu.shares").exists():  # With cgroup v2, the boot script creates it.
        (cgroup / "init").mkdir()
    if cgroup.parent.name == "cpuset":  # A new one of v1 has no CPUs, and accepts no process.
        for name in ("cpuset.cpus", "cpuset.mems"):
            (cgroup / name).write_text((cgroup.parent / name).read_text())
