"""A command in its own process group, so that a signal reaches all its processes.

If this process is killed, the command is killed as well, because its lease is not renewed any more.
The command gets the terminal if there is one, so that it can read input and receives Ctrl-C.
"""

import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from decube.cli.failures import NOT_EXECUTABLE, NOT_FOUND
from decube.kit.errors import DecubeError, system_reason
from decube.kit.process.subprocesses import signal_at_parent_end


class CannotRun(DecubeError):
    """The command cannot be started; `exit_code` is the one that a shell uses."""

    code = "cannot_run"

    def __init__(self, message: str, exit_code: int) -> None:
        super().__init__(message)
        self.exit_code = exit_code


def check_is_there(name: str) -> None:
    """Raise `CannotRun` if the command does not exist or is not executable."""
    if shutil.which(name) is None:
        if os.sep in name and Path(name).exists():
            raise CannotRun(f"cannot run {name}: permission denied", NOT_EXECUTABLE)
        raise CannotRun(f"{name}: there is no such command", NOT_FOUND)


class Command:
    """A running command. Start it while this process has only one thread."""

    def __init__(self, arguments: Sequence[str], environment: Mapping[str, str]) -> None:
        try:
            self._process = subprocess.Popen(  # noqa: S603 - the user typed it
                arguments,
                env={**os.environ, **environment},
                process_group=0,
                preexec_fn=signal_at_parent_end(signal.SIGKILL),  # noqa: PLW1509 - there is one thread
            )
        except FileNotFoundError as error:
            raise CannotRun(f"{arguments[0]}: there is no such command", NOT_FOUND) from error
        except OSError as error:
            reason = system_reason(error)
            raise CannotRun(f"cannot run {arguments[0]}: {reason}", NOT_EXECUTABLE) from error
        self._terminal = _foreground_terminal()
        if self._terminal is not None:
            _hand(self._terminal, self._process.pid)
            self.send(signal.SIGCONT)  # a read from the terminal before this call stopped it

    def send(self, number: int) -> None:
        """Send a signal to the whole group, if it still exists."""
        with suppress(ProcessLookupError):
            os.killpg(self._process.pid, number)

    def wait(self) -> int:
        """Wait until it ends; return its exit code, or 128 plus the number of a signal."""
        code = self._process.wait()
        return 128 - code if code < 0 else code

    def release_terminal(self) -> None:
        """Take the terminal back, for the shell."""
        if self._terminal is not None:
            _hand(self._terminal, os.getpgrp())


def _hand(terminal: int, group: int) -> None:
    with suppress(OSError):  # the group has ended, or the terminal is closed
        os.tcsetpgrp(terminal, group)


def _foreground_terminal() -> int | None:
    """Return the terminal on standard input if this process group is in its foreground."""
    try:
        terminal = sys.stdin.fileno()
        if not os.isatty(terminal) or os.tcgetpgrp(terminal) != os.getpgrp():
            return None
    except (OSError, ValueError):
        return None
    # A background process that changes the terminal gets this signal, which would stop it.
    signal.signal(signal.SIGTTOU, signal.SIG_IGN)
    return terminal
