"""PostgreSQL and SQLite are backed up under writes and checkpoints, with kills at random points.

Each backup that has succeeded restores to sound databases, and no pod stays frozen.
"""

from __future__ import annotations

import os
import signal
import sys
import threading
import time
from collections import Counter
from contextlib import suppress
from pathlib import Path
from random import Random  # noqa: TID251 - with a seed
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.dev import descendants
from tests.support.effort import tries
from tests.support.nodes.agent import cluster_of_one
from tests.support.orchestrator.backups import restic_on_path
from tests.support.orchestrator.busy_volumes import Namespace, is_frozen
from tests.support.tools import require
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from tests.support.nodes.agent import Cluster

pytestmark = [pytest.mark.slow, pytest.mark.effort, pytest.mark.timeout(5400)]
BACKUPS = tries(quick=5, slow=50)
SEED = int(os.environ.get("TEST_SEED", "1"))
VICTIMS = ("", "server", "agent", "restic", "thaw_guard.py", "agent and guard")
START = (
    "pg_ctl -w -t 300 -o '-h \"\" -k /dev/shm -c max_wal_size=48MB -c min_wal_size=32MB' start\n"
)
POSTGRES = f"""
initdb --data-checksums -A trust
{START}
pgbench -q -i -s 2
while psql -qc checkpoint; do sleep 1; done &
touch /dev/shm/ready
pgbench -n -c 2 -R 100 -T 86400
"""
SQLITE = """
/usr/bin/python3 - <<END
import random, sqlite3, time
db = sqlite3.connect("/sqlite/bank.db")
db.executescript("pragma journal_mode=wal; pragma wal_autocheckpoint=50;"
    "create table accounts(id integer primary key, balance, note); create table log(amount);"
    "create index balances on accounts(balance)")
with db:
    db.executemany("insert into accounts values (?, 0, zeroblob(1000))", zip(range(20000)))
open("/dev/shm/ready", "w").close()
while not time.sleep(0.01):
    with db:
        amount, account = random.randrange(1000), random.randrange(20000)
        db.execute("update accounts set balance = balance + ? where id = ?", (amount, account))
        db.execute("insert into log values (?)", (amount,))
END
"""
CHECK = f"""
rm $PGDATA/postmaster.pid  # Its number may be that of another process here.
{START}
pg_amcheck --install-missing --heapallindexed
test "$(psql -Atc 'select count(distinct total) from (select sum(abalance) total from
  pgbench_accounts union all select sum(tbalance) from pgbench_tellers union all select
  sum(bbalance) from pgbench_branches union all select sum(delta) from pgbench_history) t')" = 1
/usr/bin/python3 - <<END
import sqlite3
db = sqlite3.connect("/sqlite/bank.db")
assert db.execute("pragma integrity_check").fetchall() == [("ok",)]
sums = db.execute("select sum(balance), (select sum(amount) from log) from accounts").fetchone()
assert sums[0] == sums[1], sums
END
"""  # noqa: S608 - a fixed script


class Trial:
    """The two databases, each in its own pod."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster, self.agent = cluster, cluster.agents[0]
        self.bank, self.copy = Namespace(cluster, "bank"), Namespace(cluster, "copy")
        self.chance = Random(SEED)  # noqa: S311 - not for secrets
        self.duration_s = 0.0
        self.bank.add_claims("postgres", "sqlite")
        ready = {"exec": {"command": ["test", "-e", "/dev/shm/ready"]}, "periodSeconds": 3}  # noqa: S108
        for name, script in (("postgres", POSTGRES), ("sqlite", SQLITE)):
            self.bank.add_pod(name, script, [name], readinessProbe=ready, **_container())
        self.bank.wait_until_ready("postgres", "sqlite")
        self.freezers = [self.bank.freezer(name) for name in ("postgres", "sqlite")]

    def back_up(self, victim: str) -> dict[str, Any]:
        backups, began_s = self.bank.backups, time.monotonic()
        started = backups.run("create", "--no-wait")["id"]
        if victim:
            # The pause is short, so half of the kills wait for it.
            is_in_pause = "guard" in victim or self.chance.random() < 0.5
            delay_s = self.duration_s * (3 if is_in_pause else self.chance.random())
            while time.monotonic() < began_s + delay_s and not (is_in_pause and self._is_frozen()):
                threading.Event().wait(0.002)
            self._kill(victim)
        wait_until(lambda: backups.run("show", started)["finished_at"], "the backup's end", 600)
        self.duration_s = self.duration_s or time.monotonic() - began_s
        wait_until(lambda: not self._is_frozen(), "the thaw")
        ended: dict[str, Any] = backups.run("show", started)
        return ended

    def check(self, backup: str) -> None:
        for claim in ("postgres", "sqlite"):
            target = ("--to-namespace", "copy", "--volume", claim, "--overwrite", "--yes")
            self.bank.backups.run("restore", backup, *target)
        self.copy.add_pod("check", CHECK, ["postgres", "sqlite"], **_container())

        def phase() -> str:
            return str(self.copy.pod("check")["status"]["phase"])

        wait_until(lambda: phase() in ("Succeeded", "Failed"), "the check", 600)
        assert phase() == "Succeeded", self.copy.kubectl("logs", "check")
        self.copy.kubectl("delete", "pod", "check")

    def _is_frozen(self) -> bool:
        return any(map(is_frozen, self.freezers))

    def _kill(self, victim: str) -> None:
        if victim == "server":
            self.cluster.kill()
            self.cluster.ensure_started()
        elif victim == "agent":
            self.agent.kill()
            wait_until(lambda: not self._is_frozen(), "the thaw without an agent")
            self.agent.start()
        elif victim == "agent and guard":
            os.kill(self.agent.pid, signal.SIGSTOP)
            self._kill("thaw_guard.py")
            self.agent.kill()
            self.agent.start()
        else:
            for pid in descendants(self.agent.pid):
                with suppress(OSError):
                    if f"/{victim}\0" in Path(f"/proc/{pid}/cmdline").read_text():
                        os.kill(pid, signal.SIGKILL)


def _container() -> dict[str, Any]:
    variables = {
        "PATH": f"{Path(require('PostgreSQL')).parent}:/bin",
        "PGDATA": "/postgres/data",
        "PGHOST": "/dev/shm",  # noqa: S108 - in the container
        "PGDATABASE": "postgres",
    }
    return {
        "has_host_programs": True,
        "env": [{"name": name, "value": value} for name, value in variables.items()],
        "securityContext": {"runAsUser": 65534},
    }


def test_each_backup_that_has_succeeded_restores_to_sound_databases(tmp_path: Path) -> None:
    outcomes, pauses_s = Counter[str](), []
    with restic_on_path(tmp_path), cluster_of_one(tmp_path) as cluster:
        trial = Trial(cluster)
        for number in range(BACKUPS):
            victim = VICTIMS[number % len(VICTIMS)]
            backup = trial.back_up(victim)
            outcomes[f"{victim or 'nothing'} killed: {backup['phase']}"] += 1
            if backup["phase"] == "Succeeded":
                trial.check(backup["id"])
                pauses_s += [volume["pause_s"] for volume in backup["volumes"]]
            else:
                assert victim not in ("", "server", "thaw_guard.py"), backup
        for name in ("postgres", "sqlite"):
            assert trial.bank.pod(name)["status"]["phase"] == "Running"
        captures = trial.bank.files("sqlite").with_name(".captures")
        wait_until(lambda: not list(captures.glob("*")), "the removal of the copies")
    sys.stderr.write(f"seed {SEED}: {sorted(outcomes.items())}, longest pause {max(pauses_s)} s\n")
