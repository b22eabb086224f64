"""Runs commands of `decube`. `users.py` says as whom."""

from __future__ import annotations

import asyncio
import fcntl
import os
import pty
import signal
import subprocess
import sys
import termios
import threading
from contextlib import ExitStack, contextmanager, nullcontext, suppress
from dataclasses import KW_ONLY, dataclass, field, replace
from io import BytesIO, TextIOWrapper
from pathlib import Path
from typing import TYPE_CHECKING, Self
from unittest.mock import patch

from tests.support.hidden_directory import hiding_directory
from tests.support.node import DECUBE
from tests.support.waiting import wait_until
from tools.signals import restore_signals

from decube.cli.main import run

if TYPE_CHECKING:
    from collections.abc import Iterator
    from contextlib import AbstractContextManager

    from tests.support.nodes.containerd import Network

COMMAND_SECONDS_MAX = 180


@dataclass
class Cli:
    """Runs commands; `environment` selects the server and the user.

    Tests get one from `users.logged_in`. One that makes its own gives the `reason`.
    """

    environment: dict[str, str] = field(default_factory=dict)
    _: KW_ONLY
    reason: str = ""
    network: Network | None = None
    """Where the commands run, if not in the network of the test."""

    def with_variables(self, **variables: str) -> Self:
        """Return the commands of the same user, with more variables in the environment."""
        return replace(self, environment=self.environment | variables)

    def in_own_process(self) -> Cli:
        """Return the commands of the same user, each in a process of its own."""
        return Cli(self.environment, reason=self.reason, network=self.network)

    def succeed(self, *arguments: str, typed: str = "") -> str:
        """Run a command that must succeed, and return its output."""
        done = self(*arguments, typed=typed)
        assert done.returncode == 0, (arguments, done.stdout, done.stderr)
        return done.stdout

    @staticmethod
    def program() -> Path:
        """Return the path of the command."""
        return DECUBE

    def __call__(self, *arguments: str, typed: str = "") -> subprocess.CompletedProcess[str]:
        """Run a command until it ends."""
        with self._in_network():
            return subprocess.run(
                [DECUBE, *arguments],
                input=typed,
                env={**os.environ, **self.environment},
                capture_output=True,
                text=True,
                check=False,
                timeout=COMMAND_SECONDS_MAX,
            )

    def on_a_terminal(self, *arguments: str, typed: str, after: str = "") -> tuple[int, str]:
        """Run a command on a terminal; return its exit code and everything it printed.

        The keys are typed when the text `after` was printed.
        """
        ours, theirs = pty.openpty()
        with os.fdopen(ours, "r+b", buffering=0) as terminal, self._in_network():
            process = subprocess.Popen(
                [DECUBE, *arguments],
                stdin=theirs,
                stdout=theirs,
                stderr=theirs,
                env={**os.environ, **self.environment},
                start_new_session=True,
                preexec_fn=_take_terminal,  # noqa: PLW1509 - it only calls the system
            )
            os.close(theirs)
            # A read has no timeout: the timer ends a command that waits for more input.
            timer = threading.Timer(COMMAND_SECONDS_MAX, process.kill)
            timer.start()
            try:
                shown = b""
                while after.encode() not in shown:
                    shown += terminal.read(4096)
                terminal.write(typed.encode())
                # A terminal reports EIO when no process has it open.
                with suppress(OSError):
                    while piece := terminal.read(4096):
                        shown += piece
                return process.wait(COMMAND_SECONDS_MAX), shown.decode()
            finally:
                timer.cancel()
                process.kill()
                process.wait()

    @contextmanager
    def start(self, *arguments: str) -> Iterator[subprocess.Popen[str]]:
        """Start a command; it is killed at the end of the block."""
        with self._in_network():
            process = subprocess.Popen(
                [DECUBE, *arguments],
                env={**os.environ, **self.environment},
                stdout=subprocess.PIPE,
                stderr=subprocess.PIPE,
                text=True,
                preexec_fn=restore_signals,  # noqa: PLW1509 - it only calls the system
            )
        with process:
            try:
                yield process
            finally:
                process.kill()

    def _in_network(self) -> AbstractContextManager[object]:
        return self.network.entered() if self.network else nullcontext()


def press_ctrl_c(command: subprocess.Popen[str]) -> None:
    """Interrupt a command once it waits.

    If a signal arrives just before a blocking read, Python handles it only after that read. A test
    that answers the command's last line hits this moment far more often than a person does.
    """
    status = Path(f"/proc/{command.pid}/stat")
    wait_until(lambda: status.read_text().rpartition(")")[2].split()[0] in "SZ", "it waits")
    command.send_signal(signal.SIGINT)


def _take_terminal() -> None:
    """Make the terminal the controlling one, so that Ctrl-C sends a signal."""
    restore_signals()
    fcntl.ioctl(0, termios.TIOCSCTTY, 0)


class InnerCli(Cli):
    """Runs commands in the process of the test, for files with many of them.

    A process of its own takes ten times the CPU time, most of it for imports. What depends on
    the process, such as signals, terminals and encodings, needs `Cli`.
    """

    def __call__(self, *arguments: str, typed: str = "") -> subprocess.CompletedProcess[str]:
        """Run a command until it ends."""
        # `leases run` starts a program, which uses the output of the process.
        if _is_in_loop() or arguments[:2] == ("leases", "run"):
            return super().__call__(*arguments, typed=typed)
        output, errors = (_stream(b"") for _ in range(2))
        streams = {"stdin": _stream(typed.encode()), "stdout": output, "stderr": errors}
        with patch.dict(os.environ, self.environment), ExitStack() as patched:
            for name, stream in streams.items():
                patched.enter_context(patch.object(sys, name, stream))
                # The size of the terminal is that of these.
                patched.enter_context(patch.object(sys, f"__{name}__", stream))
            with hiding_directory(), self._in_network():
                code = run(arguments)
        texts = (stream.detach().getvalue().decode() for stream in (output, errors))
        return subprocess.CompletedProcess(arguments, code, *texts)


def _is_in_loop() -> bool:
    """Return whether an event loop runs in this thread. Many commands run their own."""
    try:
        asyncio.get_running_loop()
    except RuntimeError:
        return False
    return True


def _stream(content: bytes) -> TextIOWrapper[BytesIO]:
    return TextIOWrapper(BytesIO(content), "utf-8", write_through=True)
