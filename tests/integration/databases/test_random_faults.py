"""Replicated PostgreSQL on three installed machines loses no commit, whatever fails.

Each machine has a client, so one stays connected to a primary that is cut off. `pytest -s` shows
the longest time without a commit for each fault.
"""

from __future__ import annotations

import json
import sys
import time
from typing import TYPE_CHECKING, Final

import pytest
from tests.support.failover.faults import injected, lab_of_three, plan_faults
from tests.support.failover.history import History, collecting
from tests.support.installation.cluster import install_cluster, wait_for, wait_until_healthy
from tests.support.installation.laptop import Laptop
from tests.support.nodes.databases import MARKS, database_images

if TYPE_CHECKING:
    from pathlib import Path

    from tests.support.installation.machines import Lab, Machine
    from tests.support.installation.release import Release

pytestmark = MARKS
SEED: Final = 1
FAULTS: Final = 30
_RECOVERY_S_MAX: Final = 900
"""Long enough for the replacement of a standby that cannot follow any more."""
_TABLE: Final = """
CREATE EXTENSION amcheck;
CREATE TABLE writes (
  id bigserial PRIMARY KEY,
  server text DEFAULT extract(epoch FROM pg_postmaster_start_time()),
  padding text DEFAULT repeat('x', 500)
);
"""
_WRITE: Final = """while sleep 0.5; do
  echo 'INSERT INTO writes DEFAULT VALUES RETURNING server, id \\watch 0.1' | psql -qAt -F ' ' \
    'host=db connect_timeout=2 tcp_user_timeout=5000 keepalives_idle=2 keepalives_interval=1'
done | nc "$$@"
"""


def deploy(lab: Lab, release: Release, port: int) -> list[Machine]:
    """Install three servers, on which a user deploys the database and its clients."""
    (images := lab.media / "images").mkdir()
    for number, (name, image) in enumerate(database_images(lab.directory / "root").items()):
        (images / f"{number}.tar").write_bytes(image.archive(name))
    machines = install_cluster(lab, release.share(lab))
    for machine in machines:
        machine.run("for file in /media/images/*; do decube agent import $file; done")
    machines[0].run(
        "decube teams apply ledger --group ledger; decube access grant deploy --user ada -n ledger"
    )
    user = Laptop(lab, release.command, "ada")
    user.log_in(machines[0])
    database = {
        "image": "postgres:15",
        "environment": {"POSTGRES_PASSWORD": "s3cr3t"},
        "volumes": [
            "data:/var/lib/postgresql/data",
            "./table.sql:/docker-entrypoint-initdb.d/1.sql",
        ],
        "x-decube": {"replicated": True},
    }
    client = {
        "image": "postgres:15",
        "command": ["sh", "-c", _WRITE, "sh", lab.switch.address, str(port)],
        "environment": {"PGUSER": "postgres", "PGPASSWORD": "s3cr3t"},
        "tmpfs": ["/var/lib/postgresql/data"],
        "deploy": {"mode": "global"},
        "depends_on": ["db"],
    }
    services = {"db": database, "client": client}
    project = {"name": "ledger", "services": services, "volumes": {"data": {}}}
    (user.home / "table.sql").write_text(_TABLE)
    (user.home / "compose.yaml").write_text(json.dumps(project))
    user.run("deploy --timeout 10m")
    return machines


def wait_until_recovered(machines: list[Machine], history: History) -> list[Machine]:
    """Wait for three instances that commit. Return the machine of the primary first."""
    wait_until_healthy(machines)
    history.wait_for_next(limit_s=_RECOVERY_S_MAX)
    whole = "3 of 3 instances ready, the primary on "
    status = wait_for(machines[0], "decube apps status ledger", whole, _RECOVERY_S_MAX)
    return sorted(machines, key=lambda machine: whole + machine.name not in status)


def check(machine: Machine, history: History) -> None:
    began_s = time.monotonic()
    script = "pg_amcheck --heapallindexed postgres && psql -At -c 'SELECT server, id FROM writes'"
    output = wait_for(machine, f'decube apps exec --name ledger db -- sh -c "{script}"')
    rows = (line.split("|") for line in output.splitlines())
    assert not history.lost({(server, int(number)) for server, number in rows}, began_s)
    history.assert_one_writer_at_a_time()


@pytest.mark.timeout(7200)
def test_no_commit_is_lost_and_one_server_commits_at_a_time(
    release: Release, tmp_path: Path
) -> None:
    history = History()
    with (
        lab_of_three(tmp_path) as lab,
        lab.switch.entered(),
        collecting(history, lab.switch.address) as port,
    ):
        lab.cpu_weight = 4  # Starved servers would lose their leadership.
        machines = wait_until_recovered(deploy(lab, release, port), history)
        for fault in plan_faults(SEED, FAULTS):
            began_s = time.monotonic()
            with injected(fault, machines):
                time.sleep(fault.duration_s)  # noqa: TID251 - the fault lasts this long
            machines = wait_until_recovered(machines, history)
            check(machines[0], history)
            gap_s, servers = history.longest_gap_s(began_s), len(history.writers())
            sys.stderr.write(f"{fault}: {gap_s:.0f} s without a commit, {servers} servers so far\n")
