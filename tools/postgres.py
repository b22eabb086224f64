"""A real PostgreSQL for tests and benchmarks, with faults and standbys."""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
import tempfile
import time
from contextlib import suppress
from pathlib import Path
from typing import Final, Self

from tools.ports import free_port

PROGRAMS: Final = Path(__file__).resolve().parent / "peers" / "postgresql" / "bin"
PASSWORD: Final = "horse-battery"  # noqa: S105 - of a throwaway server
_NOBODY: Final = 65534
_WAIT_S: Final = 120


def unprivileged(*command: str | Path) -> list[str]:
    """Return a command that does not run as root, but still reaches programs in root's home."""
    switch = (
        f"setpriv --reuid={_NOBODY} --regid={_NOBODY} --clear-groups --securebits=+no_setuid_fixup "
        "--inh-caps=+dac_read_search --ambient-caps=+dac_read_search"
    )
    return [*(switch.split() if os.geteuid() == 0 else ()), *map(str, command)]


def _live_processes() -> dict[int, int]:
    """Return the parent of each process that has not ended."""
    parents = {}
    for pid in filter(str.isdigit, os.listdir("/proc")):  # noqa: PTH208 - only names are needed
        with suppress(OSError):
            state, parent, *_ = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
            if state != "Z":
                parents[int(pid)] = int(parent)
    return parents


class Postgres:
    """Runs a server on loopback in a `with` block: a new one, or a copy of `origin`.

    The ordinary user `decube` has a password, and owns the database `decube`. `settings` are those
    of postgresql.conf. With `is_standby`, the copy follows its origin.
    """

    def __init__(
        self,
        programs: Path = PROGRAMS,
        *,
        origin: Postgres | None = None,
        is_standby: bool = False,
        parent: Path | None = None,
        **settings: str,
    ) -> None:
        self.host, self.port = "127.0.0.1", free_port()
        # Files in its own directory, because a killed server would leave those in /dev/shm.
        self.settings = {"dynamic_shared_memory_type": "mmap", **settings}
        self._programs, self._origin, self._is_standby = programs, origin, is_standby
        self._parent = parent
        self._process: subprocess.Popen[bytes] | None = None

    def __enter__(self) -> Self:
        self.directory = Path(tempfile.mkdtemp(prefix="postgres-", dir=self._parent))
        self.data = self.directory / "data"
        self.own(self.directory)
        try:
            self._create()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self.kill()
        shutil.rmtree(self.directory)

    @property
    def url(self) -> str:
        """The URL of the database `decube`."""
        return f"postgres://decube:{PASSWORD}@{self.host}:{self.port}/decube"

    @property
    def pid(self) -> int:
        """The process of the postmaster."""
        if self._process is None:
            raise RuntimeError("PostgreSQL does not run")
        return self._process.pid

    def own(self, path: Path) -> None:
        """Give a file to the server's user."""
        if os.geteuid() == 0:
            os.chown(path, _NOBODY, _NOBODY)

    def start(self) -> None:
        """Start the server, and wait until it accepts connections."""
        options = [f"--{name}={value}" for name, value in self.settings.items()]
        options += ["-D", str(self.data), "-h", self.host, "-p", str(self.port)]
        command = unprivileged(self._programs / "postgres", *options, "-k", self.directory)
        with (self.directory / "log").open("ab") as log:
            self._process = subprocess.Popen(command, stdout=log, stderr=log, cwd=self.directory)
        deadline = time.monotonic() + _WAIT_S
        while time.monotonic() < deadline and self._process.poll() is None:
            with suppress(RuntimeError):
                self.sql("SELECT 1", database="postgres")
                return
            time.sleep(0.05)  # noqa: TID251 - polls another process
        raise RuntimeError(f"PostgreSQL does not start: {(self.directory / 'log').read_text()}")

    def signal(self, number: signal.Signals) -> list[int]:
        """Send a signal to all processes of the server, and return them."""
        os.kill(self.pid, signal.SIGSTOP)  # so that it starts no more
        # Each child has a process group of its own.
        processes = [pid for pid, parent in _live_processes().items() if parent == self.pid]
        for pid in (*processes, self.pid):
            os.kill(pid, number)
        return [*processes, self.pid]

    def kill(self) -> None:
        """End all processes at once, as a crash does."""
        if self._process is not None and self._process.poll() is None:
            processes = self.signal(signal.SIGKILL)
            self._process.wait()
            while _live_processes().keys() & processes:
                time.sleep(0.01)  # noqa: TID251 - they are no children of this process
            self._remove_shared_memory()
        self._process = None

    def sql(self, *statements: str, database: str = "decube") -> str:
        """Run statements as the superuser, and return their output. Raises `RuntimeError`."""
        options = [f"--command={statement}" for statement in statements]
        return self._run("psql", *self._login, "-XAtq", "-vON_ERROR_STOP=1", *options, database)

    def reset_database(self) -> str:
        """Remove the store, and return the URL."""
        self.sql("DROP SCHEMA IF EXISTS decube CASCADE")
        return self.url

    @property
    def _login(self) -> list[str]:
        return [f"--host={self.directory}", f"--port={self.port}", "--username=postgres"]

    def _create(self) -> None:
        if self._origin is not None:
            options = ["--write-recovery-conf"] if self._is_standby else []
            options += [*self._origin._login, "--checkpoint=fast", "--no-sync"]  # noqa: SLF001
            self._run("pg_basebackup", *options, f"--pgdata={self.data}")
            self.start()
            return
        options = ["--username=postgres", "--auth-local=trust", "--no-sync", "--no-locale"]
        self._run("initdb", *options, "--auth-host=reject", "--encoding=UTF8", str(self.data))
        (self.data / "pg_hba.conf").write_text(
            "local all all trust\nlocal replication all trust\n"
            "host all decube samenet scram-sha-256\n"
        )
        self.start()
        user = f"CREATE USER decube CREATEDB PASSWORD '{PASSWORD}'"
        self.sql(user, "CREATE DATABASE decube OWNER decube", database="postgres")

    def _remove_shared_memory(self) -> None:
        """Remove the segment that a killed server leaves; its lock file has the id."""
        with suppress(OSError, IndexError):
            segment = (self.data / "postmaster.pid").read_text().splitlines()[6].split()[1]
            subprocess.run(["ipcrm", "-m", segment], capture_output=True, check=False)

    def _run(self, program: str, *arguments: str) -> str:
        command = unprivileged(self._programs / program, *arguments)
        done = subprocess.run(
            command, capture_output=True, text=True, check=False, cwd="/", timeout=_WAIT_S
        )
        if done.returncode:
            raise RuntimeError(f"{program}: {done.stderr}")
        return done.stdout.strip()
