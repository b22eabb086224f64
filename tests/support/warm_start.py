"""The pytest plugin that starts `decube` by a fork instead of an exec.

Tests start it thousands of times, and imports are most of a start. A forked process is as real:
it is a child of the test process with its own environment, streams and network namespace, and
signals and `kill -9` work on it.

A start is cold, by exec, if a fork could differ: the command has a wrapper or a variable that is
read at import, the test is marked `cold_start` (as those of start-up and memory are), or
`TEST_COLD_START=1` is set (as in `make test-slow`).
"""

from __future__ import annotations

import ctypes
import inspect
import json
import os
import re
import resource
import socket
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest
from tools.servers import DECUBE
from tools.signals import ignores_signals, restore_signals

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

_EXECUTE = subprocess.Popen._execute_child
_PARAMETERS = inspect.signature(_EXECUTE)
_READ_AT_IMPORT = ("PYTHON", "LD_", "LC_", "LANG", "TZ", "GRPC_TRACE", "MALLOC_", "TMPDIR")
_SPECIAL_OPTIONS = ("executable", "shell", "pass_fds", "gid", "gids", "uid")
_PIPE_ENDS = ("p2cread", "p2cwrite", "c2pread", "c2pwrite", "errread", "errwrite")
_PR_SET_CHILD_SUBREAPER = 36


class ForkServer:
    """The process that forks commands, see `fork_server.py`."""

    def __init__(self, environment: Mapping[str, str]) -> None:
        self._socket, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
        self._lock = threading.Lock()
        self._variables = _read_at_import(environment)
        python, program = DECUBE.with_name("python"), Path(__file__).with_name("fork_server.py")
        with theirs:
            # Pipes, so that Python's streams do not remember that they can seek.
            self._process = subprocess.Popen(
                [python, "-P", program, str(theirs.fileno())],
                pass_fds=[theirs.fileno()],
                env=environment,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=subprocess.PIPE,
                preexec_fn=restore_signals,  # noqa: PLW1509 - it only calls the system
            )
        assert self._socket.recv(32) == b"ready", self._process.communicate()[1].decode()

    def can_start(self, options: Mapping[str, Any]) -> bool:
        """Return whether a fork has the same result as an exec with these options of `Popen`."""
        return (
            not any(options[name] for name in _SPECIAL_OPTIONS)
            and options["preexec_fn"] in (None, restore_signals)
            and options["process_group"] == options["umask"] == -1
            and _read_at_import(options["env"] or os.environ) == self._variables
            and Path("/proc/thread-self/ns/mnt").samefile(f"/proc/{self._process.pid}/ns/mnt")
        )

    def fork(self, request: dict[str, Any], streams: list[int]) -> int:
        """Start a command as a child of this process, and return its pid."""
        prctl = ctypes.CDLL(None).prctl
        with self._lock, Path("/proc/thread-self/ns/net").open("rb") as network:
            message = json.dumps(request).encode()
            # Only for this moment: other orphans would remain here as zombies.
            prctl(_PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
            try:
                socket.send_fds(self._socket, [message], [*streams, network.fileno()])
                pid = self._socket.recv(32)
                self._socket.recv(32)
            finally:
                prctl(_PR_SET_CHILD_SUBREAPER, 0, 0, 0, 0)
        return int(pid)

    def close(self) -> None:
        """End the fork server. Its commands continue."""
        self._socket.close()
        self._process.communicate()


class WarmStarts:
    """Replaces the exec of `subprocess.Popen` for the command `decube`."""

    def __init__(self) -> None:
        self.is_enabled = True
        self._environment = dict(os.environ)
        self._server: ForkServer | None = None
        self._lock = threading.Lock()
        # A thread that stays in the network of the session. In that of a test's machine, the
        # fork server would end with the machine's processes.
        self._starter = ThreadPoolExecutor(max_workers=1)
        self._starter.submit(threading.get_ident).result()

    def execute(self, process: subprocess.Popen[Any], *arguments: object) -> None:
        """Start the child of `process`."""
        options = _PARAMETERS.bind(process, *arguments).arguments
        command = options["args"]
        is_decube = isinstance(command, list | tuple) and str(command[0]) == str(DECUBE)
        if not (self.is_enabled and is_decube and self._started().can_start(options)):
            if options["preexec_fn"] is restore_signals and not ignores_signals():
                options["preexec_fn"] = None  # allows vfork, which does not copy this large process
            _EXECUTE(**options)
            return
        environment = os.environ if options["env"] is None else options["env"]
        request = {
            "arguments": [os.fsdecode(argument) for argument in command],
            "environment": {name: os.fsdecode(value) for name, value in environment.items()},
            "directory": str(options["cwd"] or Path.cwd()),
            "umask": int(
                re.findall(r"Umask:\s+(\d+)", Path("/proc/self/status").read_text())[0], 8
            ),
            "open_files": resource.getrlimit(resource.RLIMIT_NOFILE),
            "new_session": options["start_new_session"],
        }
        ends = (options["p2cread"], options["c2pwrite"], options["errwrite"])
        streams = [inherited if end == -1 else end for inherited, end in enumerate(ends)]
        process.pid = self._started().fork(request, streams)
        process._child_created = True
        process._close_pipe_fds(*(options[name] for name in _PIPE_ENDS))

    def close(self) -> None:
        """End the fork server, if a test has needed it."""
        self._starter.shutdown()
        if self._server is not None:
            self._server.close()

    def _started(self) -> ForkServer:
        with self._lock:
            self._server = (
                self._server or self._starter.submit(ForkServer, self._environment).result()
            )
            return self._server


def _read_at_import(environment: Mapping[str, str]) -> dict[str, str]:
    return {name: value for name, value in environment.items() if name.startswith(_READ_AT_IMPORT)}


@pytest.fixture(scope="session", autouse=True)
def warm_starts() -> Iterator[WarmStarts]:
    """Let `subprocess.Popen` fork the command, on Linux."""
    starts = WarmStarts()

    def execute(process: subprocess.Popen[Any], *arguments: object) -> None:
        starts.execute(process, *arguments)

    with pytest.MonkeyPatch.context() as patch:
        if sys.platform == "linux" and os.environ.get("TEST_COLD_START") != "1":
            patch.setattr(subprocess.Popen, "_execute_child", execute)
        yield starts
    starts.close()


@pytest.fixture(autouse=True)
def _cold_start(request: pytest.FixtureRequest, warm_starts: WarmStarts) -> Iterator[None]:
    warm_starts.is_enabled = request.node.get_closest_marker("cold_start") is None
    yield
    warm_starts.is_enabled = True
