"""PostgreSQL for tests, servers on it, and PgBouncer in front of it."""

from __future__ import annotations

import itertools
import signal
import socket
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from typing import TYPE_CHECKING, Final, Self

from tests.support.node import NodeProcess
from tests.support.tools import require
from tests.support.waiting import wait_until
from tools.ports import free_port
from tools.postgres import PASSWORD, Postgres, unprivileged

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from pathlib import Path

_PAUSE_S: Final = 6.0
"""Longer than the time limits of a request and of the writer's heartbeat."""


def quick_postgres(
    *, origin: Postgres | None = None, is_standby: bool = False, **settings: str
) -> Postgres:
    """Return a server that does not wait for the disk. It survives a kill, but no power failure."""
    programs = require("postgres").resolve().parent
    quick = {
        "fsync": "off",
        "shared_buffers": "32MB",
        "wal_retrieve_retry_interval": "100",
        **settings,
    }
    return Postgres(programs, origin=origin, is_standby=is_standby, parent=None, **quick)


class PostgresPair:
    """A primary with a synchronous standby, and their faults."""

    def __enter__(self) -> Self:
        with ExitStack() as stack:
            self.primary = stack.enter_context(quick_postgres())
            self.standby = stack.enter_context(quick_postgres(origin=self.primary, is_standby=True))
            self._wait_for_standby()
            self._stack = stack.pop_all()
        # The standby is first, so clients have to pass it over.
        self.url = self.primary.url.replace("@", f"@127.0.0.1:{self.standby.port},")
        return self

    def __exit__(self, *_: object) -> None:
        self._stack.close()

    @property
    def faults(self) -> tuple[Callable[[], None], ...]:
        """All faults. Each has ended when its method returns."""
        return (self.kill, self.pause, self.fail_over)

    @contextmanager
    def disturbed(self, interval_s: float) -> Iterator[list[str]]:
        """Cause all faults in turn during the block. Yields the names of those that have begun."""
        ended, names = threading.Event(), list[str]()

        def disturb() -> None:
            for fault in itertools.cycle(self.faults):
                if ended.wait(interval_s):
                    return
                names.append(fault.__name__)
                fault()

        with ThreadPoolExecutor(1) as pool:
            disturbing = pool.submit(disturb)
            try:
                yield names
            finally:
                ended.set()
                disturbing.result()

    def kill(self) -> None:
        """Kill the primary, and start it again."""
        self.primary.kill()
        self.primary.start()
        self._wait_for_standby()

    def pause(self) -> None:
        """Pause the primary until requests have failed."""
        self.primary.signal(signal.SIGSTOP)
        try:
            time.sleep(_PAUSE_S)  # noqa: TID251 - the length of the fault
        finally:
            self.primary.signal(signal.SIGCONT)

    def fail_over(self) -> None:
        """Kill the primary, promote the standby, and give it a new one at the old address."""
        old, self.primary = self.primary, self.standby
        old.kill()
        self.primary.sql("SELECT pg_promote()")
        self.standby = quick_postgres(origin=self.primary, is_standby=True)
        self.standby.port = old.port
        self._stack.enter_context(self.standby)
        self._wait_for_standby()

    def _wait_for_standby(self) -> None:
        self.primary.sql(
            "ALTER SYSTEM SET synchronous_standby_names = '*'",
            "SELECT pg_reload_conf()",
        )
        state = "SELECT sync_state FROM pg_stat_replication WHERE state = 'streaming'"
        wait_until(lambda: self.primary.sql(state) == "sync", "the standby is synchronous")


class PostgresNode(NodeProcess):
    """`decube up` with its data in a database."""

    def __init__(self, directory: Path, url: str, **settings: str) -> None:
        directory.mkdir(parents=True, exist_ok=True)
        backend = {"DECUBE_STORE_BACKEND": "postgres", "DECUBE_STORE_URL": url}
        super().__init__(directory, **backend, **settings)


@contextmanager
def pgbouncer(server: Postgres, mode: str) -> Iterator[str]:
    """Run PgBouncer with a `pool_mode`, and yield its URL."""
    program, port = require("pgbouncer"), free_port()
    (users := server.directory / "users").write_text(f'"decube" "{PASSWORD}"\n')
    (settings := server.directory / "pgbouncer.ini").write_text(
        f"[databases]\ndecube = host=127.0.0.1 port={server.port}\n"
        f"[pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {port}\nunix_socket_dir =\n"
        f"auth_type = scram-sha-256\nauth_file = {users}\npool_mode = {mode}\n"
        f"default_pool_size = {30 if mode == 'session' else 2}\nserver_login_retry = 1\n"
    )
    libraries = ":".join(map(str, program.parents[1].glob("lib/*-linux-gnu")))
    command = unprivileged("env", f"LD_LIBRARY_PATH={libraries}", program, "--quiet", settings)

    def listens() -> bool:
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) == 0

    with subprocess.Popen(command) as process:
        try:
            wait_until(listens, "PgBouncer listens")
            yield server.url.replace(f":{server.port}/", f":{port}/")
        finally:
            process.kill()
