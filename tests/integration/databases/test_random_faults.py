"""Replicated PostgreSQL on three installed machines loses no commit, whatever fails.

Each machine has a client, so one stays connected to a primary that is cut off. `pytest -s` shows
for each fault the longest time without a commit.
"""

from __future__ import annotations

import json
import os
import sys
import time
from contextlib import contextmanager, suppress
from subprocess import TimeoutExpired
from typing import TYPE_CHECKING, Final

import pytest
from tests.support.effort import tries
from tests.support.failover.faults import Fault, injected, lab_of_three, plan_faults
from tests.support.failover.history import History, collecting
from tests.support.failover.logs import print_logs
from tests.support.installation.cluster import install_cluster, wait_for, wait_until_healthy
from tests.support.installation.laptop import Laptop
from tests.support.nodes.databases import MARKS, database_images

if TYPE_CHECKING:
    from collections.abc import Iterator

    from tests.support.installation.machines import Lab, Machine
    from tests.support.installation.release import Release

pytestmark = [*MARKS, pytest.mark.effort]
SEED: Final = int(os.environ.get("TEST_SEED", "1"))
_IMPORT: Final = "for file in /media/images/*; do decube agent import $file; done"
_STATE: Final = """
decube apps status ledger -n ledger; decube why deployment/db -n ledger
decube get clusters.postgresql.cnpg.io,failoverquorums.postgresql.cnpg.io -n ledger -o yaml
decube apps logs ledger -n ledger --tail 60
decube logs -n cnpg-system -l app.kubernetes.io/name=cloudnative-pg --prefix --tail 60
"""
_RECOVERY_S_MAX: Final = 900
"""Long enough for the replacement of a standby that cannot follow any more."""
_FAILOVER_S_MAX: Final = 240
"""Less than a pod tolerates a silent node."""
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

type Ledger = tuple[Lab, History]


def install(lab: Lab, release: Release) -> None:
    """Install three servers with the images, and a team."""
    (images := lab.media / "images").mkdir()
    for number, (name, image) in enumerate(database_images(lab.directory / "root").items()):
        (images / f"{number}.tar").write_bytes(image.archive(name))
    machines = install_cluster(lab, release.share(lab))
    for machine in machines:
        machine.run(_IMPORT)
    machines[0].run(
        "decube teams apply ledger --group ledger; decube access grant deploy --user ada -n ledger"
    )


def deploy(lab: Lab, release: Release, port: int) -> None:
    """Deploy the database and its clients, as a member of the team."""
    user = Laptop(lab, release.command, "ada")
    user.log_in(lab.machines[0])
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
    user.run("deploy -n ledger --timeout 10m")


@contextmanager
def explained(lab: Lab) -> Iterator[None]:
    """Print the objects and the logs if a block fails."""
    try:
        yield
    except BaseException:
        print_logs(lab)
        machine = next(machine for machine in lab.machines if machine.is_on)
        with suppress(TimeoutExpired):
            sys.stderr.write(machine.attempt(f"set +e; exec 2>&1; {_STATE}", timeout_s=120).stdout)
        raise


def suffer(fault: Fault, machines: list[Machine]) -> None:
    with injected(fault, machines):
        time.sleep(fault.duration_s)  # noqa: TID251 - the fault lasts this long
    if fault.kind == "full disk":
        # The node has deleted images, which no registry has here, and would reject pods for five
        # more minutes.
        machines[fault.machine].run(f"{_IMPORT}; systemctl restart --no-block decube-agent")


def wait_until_recovered(machines: list[Machine], history: History) -> list[Machine]:
    """Wait for three instances that commit. Return the machine of the primary first."""
    wait_until_healthy(machines)
    history.wait_for_next(limit_s=_RECOVERY_S_MAX)
    whole = "3 of 3 instances ready, the primary on "
    status = wait_for(machines[0], "decube apps status ledger -n ledger", whole, _RECOVERY_S_MAX)
    return sorted(machines, key=lambda machine: whole + machine.name not in status)


def check(machine: Machine, history: History) -> None:
    began_s = time.monotonic()
    script = "pg_amcheck --heapallindexed postgres && psql -At -c 'SELECT server, id FROM writes'"
    output = wait_for(machine, f'decube apps exec --name ledger -n ledger db -- sh -c "{script}"')
    rows = (line.split("|") for line in output.splitlines())
    lost = history.lost({(server, int(number)) for server, number in rows}, began_s)
    assert not lost, f"{len(lost)} commits are lost, from {lost[0]} to {lost[-1]}"
    history.assert_one_writer_at_a_time()


@pytest.fixture(scope="module")
def ledger(release: Release, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Ledger]:
    history = History()
    with (
        lab_of_three(tmp_path_factory.mktemp("ledger")) as lab,
        lab.switch.entered(),
        collecting(history, lab.switch.address) as port,
    ):
        install(lab, release)
        with explained(lab):
            deploy(lab, release, port)
        yield lab, history


@pytest.mark.timeout(7200)
def test_no_commit_is_lost_and_one_server_commits_at_a_time(ledger: Ledger) -> None:
    lab, history = ledger
    with explained(lab):
        machines = wait_until_recovered(lab.machines, history)
        for fault in plan_faults(SEED, tries(quick=4, slow=30)):
            began_s, servers = time.monotonic(), history.writers()
            sys.stderr.write(f"{time.strftime('%T')} {fault}, the primary on {machines[0].name}: ")
            suffer(fault, machines)
            machines = wait_until_recovered(machines, history)
            check(machines[0], history)
            successors = len(history.writers()) - len(servers)
            sys.stderr.write(
                f"{history.longest_gap_s(began_s):.1f} s without a commit, {successors} new "
                f"servers, {len(history.acknowledgements)} commits so far\n"
            )


def test_it_commits_without_the_agent_of_its_primary_also_after_a_restart(ledger: Ledger) -> None:
    """No standby took over for five minutes, and later the operator created no pod any more."""
    lab, history = ledger
    with explained(lab):
        machines = wait_until_recovered(lab.machines, history)
        first = history.wait_for_next().writer
        with injected(Fault("killed agent", 0, 0), machines):
            second = history.wait_for_next(besides=first, limit_s=_FAILOVER_S_MAX).writer
            wait_for(machines[1], "decube apps status ledger -n ledger || true", "2 of 3 instances")
            machines[1].run("decube delete pods -n ledger -l cnpg.io/instanceRole=primary")
            history.wait_for_next(besides=second, limit_s=_FAILOVER_S_MAX)
        check(wait_until_recovered(machines, history)[0], history)
