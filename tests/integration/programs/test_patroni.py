"""Patroni keeps the lock of a PostgreSQL cluster in the store, through the JSON gateway."""

from __future__ import annotations

import json
import subprocess
import urllib.request
from typing import TYPE_CHECKING, Any, Final

import pytest
import yaml
from tests.support.node import ServerProcess
from tests.support.tools import require
from tests.support.waiting import wait_until
from tools.ports import free_port

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

    from tests.support.etcd.secured_port import SecuredPort

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]
PREFIX: Final = "/service/demo/"
# PostgreSQL refuses to run as root. In its own process namespace, a member ends like a machine:
# all its processes at once.
MACHINE: Final = (
    "unshare",
    "--map-user=1000",
    "--map-group=1000",
    "--pid",
    "--mount-proc",
    "--fork",
    "--kill-child",
)
LEADS: Final = ("leader", "running")
FOLLOWS: Final = ("replica", "streaming")
FAST: Final = {"ttl": 20, "loop_wait": 1, "retry_timeout": 5}  # the shortest that are accepted


class Member(ServerProcess):
    """A PostgreSQL server with its Patroni."""

    def __init__(self, name: str, directory: Path, port: SecuredPort, password: str) -> None:
        self.name, self.database, api = name, free_port(), f"127.0.0.1:{free_port()}"
        self.psql = require("psql")
        account = {"username": "postgres", "password": "postgres-secret"}
        config = {
            "scope": "demo",
            "name": name,
            "restapi": {"listen": api, "connect_address": api},
            "etcd3": {
                "host": port.address,
                "protocol": "https",
                "cacert": str(port.ca_file),
                "username": "patroni",
                "password": password,
            },
            "bootstrap": {"dcs": FAST, "initdb": ["no-sync", {"encoding": "UTF8"}]},
            "postgresql": {
                "listen": f"127.0.0.1:{self.database}",
                "connect_address": f"127.0.0.1:{self.database}",
                "data_dir": str(directory / name),
                "bin_dir": str(self.psql.parent),
                "pgpass": str(directory / f"{name}.pgpass"),
                "authentication": {"superuser": account, "replication": account},
                "parameters": {"unix_socket_directories": "", "fsync": "off"},
                "pg_hba": [
                    "host all all 127.0.0.1/32 scram-sha-256",
                    "host replication all 127.0.0.1/32 scram-sha-256",
                ],
            },
            "watchdog": {"mode": "off"},
        }
        self.file = directory / f"{name}.yml"
        self.file.write_text(yaml.safe_dump(config))
        command = [*MACHINE, str(require("patroni")), str(self.file)]
        super().__init__(command, f"http://{api}/health", directory / f"{name}.log")
        self.status_url = f"http://{api}/cluster"

    def states(self) -> dict[str, tuple[str, str]]:
        """Return each member's role and state, as this member sees them."""
        try:
            with urllib.request.urlopen(self.status_url, timeout=5) as response:  # noqa: S310
                cluster: dict[str, Any] = json.load(response)
        except OSError:  # it is still starting
            return {}
        return {found["name"]: (found["role"], found["state"]) for found in cluster["members"]}

    def sql(self, statement: str) -> str:
        """Run a statement on this server."""
        target = f"postgresql://postgres:postgres-secret@127.0.0.1:{self.database}/postgres"
        line = [str(self.psql), "--no-psqlrc", "-Atc", statement, target]
        done = subprocess.run(line, capture_output=True, text=True, check=False, timeout=30)
        return done.stdout.strip() or done.stderr

    def patronictl(self, *command: str) -> None:
        """Run an administrator's command, which may fail."""
        line = [str(require("patronictl")), f"--config-file={self.file}", *command]
        subprocess.run(line, capture_output=True, check=False, timeout=60)


def test_a_standby_takes_over_from_a_killed_leader(
    port: SecuredPort, tmp_path: Path, servers: list[ServerProcess]
) -> None:
    password = port.add_user("patroni", PREFIX)
    first, second = (Member(name, tmp_path, port, password) for name in ("first", "second"))
    servers += (first, second)

    def holder() -> str:
        return port.etcdctl("get", f"{PREFIX}leader", "--print-value-only").strip()

    first.start()
    until(lambda: first.states() == {"first": LEADS}, "the first one leads")
    second.start()
    until(lambda: first.states() == {"first": LEADS, "second": FOLLOWS}, "the second one follows")
    assert holder() == "first"
    first.sql("CREATE TABLE kept AS SELECT 42 AS number")
    until(lambda: second.sql("SELECT number FROM kept") == "42", "the row is replicated")

    first.kill()
    until(lambda: holder() == "second", "the lock has a new holder")
    until(lambda: second.sql("INSERT INTO kept VALUES (43)") == "INSERT 0 1", "it accepts writes")
    first.start()
    until(lambda: first.sql("SELECT max(number) FROM kept") == "43", "the first one follows")

    port.restart()

    def switched_back() -> bool:
        first.patronictl("switchover", "demo", "--candidate=first", "--force")
        return holder() == "first"

    until(switched_back, "the first one leads again")
    until(lambda: second.states() == {"first": LEADS, "second": FOLLOWS}, "the second one follows")


def until(holds: Callable[[], bool], what: str) -> None:
    """Wait longer than usual, because a member may have to create or copy a database."""
    wait_until(holds, what, limit_s=120)
