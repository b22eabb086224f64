"""Terminals in which the commands of a guide run as they are written.

A machine has its own network, processes, `/run`, `/srv`, `/var/lib` and home directory. So commands
use their default ports and paths, and reach nothing of the host. Its programs are the host's.
"""

from __future__ import annotations

import fcntl
import os
import pty
import re
import struct
import subprocess
import termios
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple

from tests.support.no_metadata import NO_METADATA
from tests.support.tools import require
from tests.support.waiting import wait_until
from tools.servers import DECUBE
from tools.signals import restore_signals

if TYPE_CHECKING:
    from collections.abc import Mapping

    from tests.support.nodes.containerd import Network

COMMAND_S_MAX: Final = 300.0
_BOOT: Final = """
for path in /srv /var/lib; do mkdir -p "$1$path"; mount --bind "$1$path" "$path"; done
for path in /run /etc/decube; do [ ! -d "$path" ] || mount -t tmpfs private "$path"; done
mount --bind "$1/hosts" /etc/hosts
echo booted
exec sleep infinity
"""
_SHELL: Final = """
shopt -s expand_aliases
cd
while read -r -u "$1" script; do source "$script"; echo "<exit $?>"; done
"""
_EXIT: Final = re.compile(r"<exit (\d+)>\n\Z")
_CONTROL: Final = re.compile(r"\x1b\[[0-9;?]*[A-Za-z]|\r")
_READY_LINES: Final = {
    r"decube up\b": r'"ready"',
    r"decube dev --simulated$": "Stop: Ctrl-C",
    r"decube simulate nodes\b": "nodes are ready",
    r"decube executor start\b": "connected",
    r"decube port-forward\b": "Forwarding from",
    r"decube cluster run\b": ".",
    r"etcd ": "serving client traffic",
    r"moto_server ": "Running on",
}
"""Commands that run until they are stopped, and what they print when they are ready."""


class Result(NamedTuple):
    """The exit code of a command, and all that the terminal showed."""

    code: int
    output: str


class Machine:
    """Namespaces in a network. `close` ends all their processes."""

    def __init__(self, directory: Path, network: Network, hosts: Mapping[str, str]) -> None:
        require("mounts")
        self.home = directory / "home"
        self.programs = directory / "bin"
        for path in (self.home, self.programs):
            path.mkdir(parents=True)
        names = {"localhost": "127.0.0.1", **hosts}
        (directory / "hosts").write_text("".join(f"{names[name]} {name}\n" for name in names))
        self.directory = directory
        self._terminals = ExitStack()
        unshare = ["unshare", "--mount", "--pid", "--mount-proc", "--kill-child"]
        with network.entered():
            self._unshare = subprocess.Popen(
                [*unshare, "bash", "-ec", _BOOT, "boot", directory], stdout=subprocess.PIPE
            )
        assert self._unshare.stdout is not None
        with self._unshare.stdout as output:
            assert output.readline() == b"booted\n"
        pid = self._unshare.pid
        self.init = int(Path(f"/proc/{pid}/task/{pid}/children").read_text())
        self.terminal = self.open_terminal()

    def install(self, *tools: str) -> None:
        """Put tools of `require` on the `PATH`. `etcd 3.7` is called `etcd` there."""
        for tool in tools:
            (self.programs / tool.split()[0]).symlink_to(require(tool))

    def open_terminal(self, **variables: str) -> Terminal:
        """Open a terminal in the home directory."""
        environment = {
            "PATH": f"{self.programs}:{DECUBE.parent}:/usr/local/bin:/usr/bin:/bin",
            "HOME": str(self.home),
            "TERM": "dumb",
            **NO_METADATA,
            **variables,
        }
        terminal = Terminal(self, environment)
        self._terminals.callback(terminal.close)
        return terminal

    def close(self) -> None:
        self._unshare.kill()
        self._unshare.wait()
        self._terminals.close()


class Terminal:
    """A shell that keeps its variables and aliases between commands."""

    def __init__(self, machine: Machine, environment: Mapping[str, str]) -> None:
        self._machine = machine
        self._screen, theirs = pty.openpty()
        fcntl.ioctl(theirs, termios.TIOCSWINSZ, struct.pack("HHHH", 50, 200, 0, 0))
        os.set_blocking(self._screen, False)
        scripts, self._scripts = os.pipe()
        enter = ["nsenter", "--net", "--mount", "--pid", f"--target={machine.init}"]
        self._process = subprocess.Popen(
            [*enter, "setsid", "--ctty", "--wait", "bash", "-c", _SHELL, "bash", str(scripts)],
            stdin=theirs,
            stdout=theirs,
            stderr=theirs,
            pass_fds=[scripts],
            env=environment,
            preexec_fn=restore_signals,  # noqa: PLW1509 - it only calls the system
        )
        os.close(theirs)
        os.close(scripts)
        self._servers: list[tuple[str, int]] = []

    def attempt(self, command: str, typed: Mapping[str, str] | None = None) -> Result:
        """Run a command. Each text of `typed` is a prompt, with the line that is typed at it."""
        script = self._machine.directory / f"command-{self._process.pid}"
        script.write_text(f"{command}\n")
        os.write(self._scripts, f"{script}\n".encode())
        shown, answered = bytearray(), 0

        def text() -> str:
            return _CONTROL.sub("", shown.decode(errors="replace"))

        def has_ended() -> object:
            nonlocal answered
            with suppress(BlockingIOError):
                while chunk := os.read(self._screen, 1 << 16):
                    shown.extend(chunk)
            for prompt, line in (typed or {}).items():
                if prompt in text()[answered:]:
                    answered = len(text())
                    os.write(self._screen, f"{line}\n".encode())
            return _EXIT.search(text())

        try:
            wait_until(has_ended, f"`{command}` has ended", COMMAND_S_MAX)
        except AssertionError as error:
            error.add_note(text())
            raise
        output, code, _ = _EXIT.split(text())
        return Result(int(code), output.strip())

    def run(self, command: str, typed: Mapping[str, str] | None = None) -> str:
        """Run a command that must succeed, and return its output. A server stays running."""
        for pattern, ready in _READY_LINES.items():
            if re.match(rf"(\w+=\S+ )*{pattern}", command):
                return self._start_server(command, ready)
        result = self.attempt(command, typed)
        assert result.code == 0, f"$ {command}\n{result.output}\nexit code {result.code}"
        return result.output

    def wait_for(self, command: str, text: str = "") -> None:
        """Repeat a command until it succeeds and prints a text."""

        def holds() -> bool:
            result = self.attempt(command)
            return result.code == 0 and text in result.output

        wait_until(holds, f"`{command}` succeeds with {text!r}", COMMAND_S_MAX / 3)

    def stop(self, containing: str = "") -> None:
        """Stop the servers of this terminal whose commands contain a text, the newest first."""
        for command, pid in reversed(self._servers.copy()):
            if containing in command:
                self._servers.remove((command, pid))
                self.attempt(f"kill {pid}; wait {pid}")

    def close(self) -> None:
        os.close(self._scripts)
        self._process.wait()
        os.close(self._screen)

    def _start_server(self, command: str, ready: str) -> str:
        logs = self._machine.directory
        log = logs / f"server-{len(list(logs.glob('server-*')))}.log"
        log.touch()
        pid = int(self.attempt(f"{command} </dev/null >{log} 2>&1 & echo $!").output)
        self._servers.append((command, pid))

        def is_ready() -> object:
            is_running = Path(f"/proc/{self._machine.init}/root/proc/{pid}/cwd").exists()
            assert is_running, f"$ {command}\n{log.read_text()}"
            return re.search(ready, log.read_text())

        wait_until(is_ready, f"`{command}` is ready, see {log}", COMMAND_S_MAX / 3)
        return log.read_text()
