"""Server processes for tests and for `make bench`.

Ports are chosen before the start and kept across restarts, so that clients can reconnect. The
servers do not inherit `DECUBE_...` variables from the shell.
"""

from __future__ import annotations

import os
import signal
import subprocess
import time
import urllib.error
import urllib.request
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import TYPE_CHECKING

from tools.ports import free_port
from tools.signals import restore_signals

if TYPE_CHECKING:
    import ssl
    from collections.abc import Iterator
    from typing import Self

ROOT = Path(__file__).resolve().parents[1]
DECUBE = ROOT / ".venv" / "bin" / "decube"
PEERS = ROOT / "tools" / "peers" / "bin"
READY_SECONDS_MAX = 180.0
STOP_SECONDS_MAX = 30.0


class CrashedError(AssertionError):
    """The server died of a fault in native code; the text contains the end of its output."""


class NotReadyError(AssertionError):
    """The server exited or was not ready in time; the text contains the end of its output."""


class ServerProcess:
    """A server that can be started, killed and started again on the same data and ports.

    As a context manager, it kills the server at the end of the block.
    """

    poll_interval_s = 0.005

    def __init__(self, command: list[str], ready_url: str, log: Path) -> None:
        self.command = command
        self.ready_url = ready_url
        self.log = log
        self.environment: dict[str, str] = {}
        self.starts = 0
        self.ready_seconds_max = READY_SECONDS_MAX
        # For a ready URL with https whose certificate no known CA signed.
        self.tls: ssl.SSLContext | None = None
        self.process: subprocess.Popen[bytes] | None = None

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.kill()

    @property
    def running(self) -> subprocess.Popen[bytes]:
        """The process; it must have been started."""
        if self.process is None:
            raise NotReadyError(f"{self.command[0]} was not started")
        return self.process

    @property
    def pid(self) -> int:
        """The running process."""
        return self.running.pid

    def ensure_started(self) -> None:
        """Start it if it is not running, and wait until it is ready."""
        if self.process is None:
            self.start()
        self.wait_until_ready()

    def start(self) -> None:
        """Start it, without waiting."""
        self.starts += 1
        inherited = {name: v for name, v in os.environ.items() if not name.startswith("DECUBE_")}
        with self.log.open("ab") as output:
            self.process = subprocess.Popen(
                self.command,
                env={**inherited, **self.environment},
                stdout=output,
                stderr=output,
                preexec_fn=restore_signals,  # noqa: PLW1509 - it only calls the system
            )

    def wait_until_ready(self) -> None:
        """Wait until the ready URL returns 200."""
        status = "no request sent"
        deadline = time.monotonic() + self.ready_seconds_max
        while time.monotonic() < deadline:
            self.require_alive()
            try:
                with urllib.request.urlopen(self.ready_url, timeout=5, context=self.tls):  # noqa: S310
                    return
            except (urllib.error.URLError, OSError) as error:
                status = str(error)
                time.sleep(self.poll_interval_s)  # noqa: TID251 - polls another process
        raise NotReadyError(f"{self.ready_url} was not ready ({status}): {self.last_output()}")

    def wait_until_written(self, file: Path, text: str) -> None:
        """Wait until the server has written a file that contains `text`."""
        deadline = time.monotonic() + READY_SECONDS_MAX
        while not (file.exists() and text in file.read_text()):
            self.require_alive()
            if time.monotonic() > deadline:
                raise NotReadyError(f"{file} does not contain {text}: {self.last_output()}")
            time.sleep(self.poll_interval_s)  # noqa: TID251 - polls another process

    def require_alive(self) -> None:
        """Raise if the process has exited."""
        if (code := self.running.poll()) is not None:
            raise NotReadyError(f"{self.command[0]} ended with {code}: {self.last_output()}")

    def last_output(self) -> str:
        """Return the end of the server's output."""
        return self.log.read_text(errors="replace")[-4000:]

    def kill(self) -> None:
        """Kill it as `kill -9` does. Raises `CrashedError` if it had crashed before."""
        if self.process is not None:
            self.process.kill()
            self._wait_for_exit()

    def stop(self) -> int:
        """Send SIGTERM and return the exit code. Raises `CrashedError`."""
        self.running.send_signal(signal.SIGTERM)
        return self._wait_for_exit(STOP_SECONDS_MAX)

    def _wait_for_exit(self, timeout_s: float | None = None) -> int:
        code, self.process = self.running.wait(timeout_s), None
        if -code in (signal.SIGSEGV, signal.SIGBUS, signal.SIGILL, signal.SIGABRT):
            raise CrashedError(f"{signal.Signals(-code).name}: {self.last_output()}")
        return code


class NodeProcess(ServerProcess):
    """`decube up` with its own ports and data directory; ready when all ports are open."""

    def __init__(self, directory: Path, **settings: str) -> None:
        self.directory = directory
        self.ports = {name: free_port() for name in ("etcd", "rest", "grpc")}
        self.etcd_address, self.rest_address, self.grpc_address = (
            f"127.0.0.1:{self.ports[name]}" for name in ("etcd", "rest", "grpc")
        )
        super().__init__(
            [str(DECUBE), "up"], f"http://{self.rest_address}/health", directory / "log"
        )
        self.environment = {
            "DECUBE_NODE_DATA_DIR": str(directory / "data"),
            "DECUBE_NODE_LISTEN_ADDRESS": self.etcd_address,
            "DECUBE_API_REST_ADDRESS": self.rest_address,
            "DECUBE_API_GRPC_ADDRESS": self.grpc_address,
            **settings,
        }

    def wait_until_ready(self) -> None:
        """Wait for the URL and for `node.json`, which appears when all ports are open."""
        super().wait_until_ready()
        directory = Path(self.environment["DECUBE_NODE_DATA_DIR"])
        self.wait_until_written(directory / "node.json", f'"pid": {self.pid},')


class EtcdProcess(ServerProcess):
    """A real etcd 3.7.1 with one member."""

    def __init__(self, directory: Path, *flags: str) -> None:
        self.ports = {"etcd": free_port(), "peer": free_port()}
        self.etcd_address = f"127.0.0.1:{self.ports['etcd']}"
        client, peer = f"http://{self.etcd_address}", f"http://127.0.0.1:{self.ports['peer']}"
        command = [
            str(PEERS / "server"),
            f"--data-dir={directory / 'etcd'}",
            f"--listen-client-urls={client}",
            f"--advertise-client-urls={client}",
            f"--listen-peer-urls={peer}",
            f"--initial-advertise-peer-urls={peer}",
            f"--initial-cluster=default={peer}",
            "--log-level=error",
            *flags,
        ]
        super().__init__(command, f"{client}/readyz", directory / "etcd.log")


@contextmanager
def etcd_cluster(directory: Path, size: int) -> Iterator[list[EtcdProcess]]:
    """Start the members of a new etcd cluster, without waiting for them."""
    members = {f"member-{n}": EtcdProcess(directory / f"member-{n}") for n in range(size)}
    peers = (f"{name}=http://127.0.0.1:{member.ports['peer']}" for name, member in members.items())
    initial_cluster = f"--initial-cluster={','.join(peers)}"
    with ExitStack() as stack:
        for name, member in members.items():
            (directory / name).mkdir()
            member.command += [f"--name={name}", initial_cluster]  # the last flag wins
            stack.enter_context(member).start()
        yield list(members.values())
