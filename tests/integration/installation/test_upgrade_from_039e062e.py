"""Three machines of the real commit 039e062e change to this version and back, under writes.

`pytest -s` shows the steps and the failed requests.
"""

from __future__ import annotations

import json
import shutil
from typing import TYPE_CHECKING

import pytest
from tests.support.installation import workloads
from tests.support.installation.cluster import (
    import_image,
    install_cluster,
    wait_for,
    wait_until_healthy,
)
from tests.support.installation.machines import Lab
from tests.support.installation.release import build_release
from tests.support.installation.released import build_released
from tests.support.installation.signing import write_checksums
from tests.support.installation.upgrades import run_upgrade, selected_release, upgrade
from tests.support.installation.writers import Writers
from tests.support.tools import ROOT
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from collections.abc import Sequence
    from pathlib import Path

    from tests.support.installation.machines import Machine

pytestmark = [pytest.mark.slow, pytest.mark.requires("root"), pytest.mark.timeout(5400)]

LONG_JOB = "echo begun; until [ -e /opt/end ]; do sleep 1; done; echo ended"
UPGRADE = "sh /media/install.sh /media upgrade"
ROLLBACK = "decube upgrade --rollback"
OLD_SKEW_POLICY = "the minor versions in a cluster may differ by one"


def start_workloads(lab: Lab, machines: Sequence[Machine]) -> str:
    """Start pods and a job that runs until the test ends it, and return the job's run."""
    first = machines[0]
    import_image(lab, *machines)
    workloads.apply(first, workloads.WEB)
    workloads.apply(first, workloads.DATABASE)
    workloads.publish_job(first)
    job = {"name": "long", "command": ["sh", "-c", LONG_JOB], "on_lost": "fail"}
    first.run("decube jobs create -f -", json.dumps(job))
    run = first.run("decube jobs run long -o name").strip()
    wait_for(first, f"decube jobs logs {run}", "begun")
    wait_for(first, "decube rollout status deployment/web")
    wait_for(first, "decube rollout status statefulset/db")
    return run


def containers(server: Machine) -> dict[str, tuple[str, int]]:
    """Return the id and the restarts of each pod's container."""
    pods = json.loads(server.run("decube get pods -o json"))["items"]
    statuses = {pod["metadata"]["name"]: pod["status"]["containerStatuses"][0] for pod in pods}
    return {name: (s["containerID"], s["restartCount"]) for name, s in statuses.items()}


def submit_run_of_team(server: Machine) -> str:
    """Publish a job in a namespace, and return a run of it."""
    namespace = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "shop"}}
    server.run("decube apply -f -", json.dumps(namespace))
    job = {"name": "restock", "command": ["true"]}
    server.run("decube jobs create -n shop -f -", json.dumps(job))
    return server.run("decube jobs run -n shop restock -o name").strip()


def check_job_of_team_is_hidden(old_server: Machine, run: str) -> None:
    """Check that a server without teams does not take their job for a global one."""
    assert "restock" not in old_server.run("decube jobs list -o name")
    assert run not in old_server.run("decube jobs runs -o name")
    assert old_server.attempt("decube jobs run restock").returncode != 0


def errors_of_doctor(machine: Machine) -> list[str]:
    """Return the errors, without the one that the old release reports for any mixed cluster."""
    findings = json.loads(machine.attempt("decube doctor --timeout 2m -o json").stdout)["findings"]
    errors = (finding["message"] for finding in findings if finding["severity"] == "error")
    return [f"{machine.name}: {error}" for error in errors if OLD_SKEW_POLICY not in error]


def check_cluster(machine: Machine, machines: Sequence[Machine], writers: Writers) -> None:
    """Check that a machine serves old and new work, and that no server has lost a write."""
    wait_until_healthy(machines)
    assert "web-" in workloads.fetch_service(machine, "web")
    assert workloads.fetch_service(machine, "db").count("started") == 1
    assert workloads.JOB_OUTPUT in machine.run("decube jobs run report --wait")
    written = writers.count()
    wait_until(lambda: writers.count() > written + 10, "both APIs acknowledge writes")
    assert writers.find_losses() == []


def test_three_machines_are_upgraded_and_rolled_back_under_writes(tmp_path: Path) -> None:
    with Lab(tmp_path) as lab:
        old = build_released("039e062e", lab.media)
        new = build_release(lab.media, has_archive=True)
        assert new.archive
        write_checksums(new.archive)
        shutil.copy(ROOT / "deploy/install.sh", lab.media)
        machines = install_cluster(lab, f"/media/{old.directory.name}")
        assert "0.1.0" in machines[0].run("decube --version")
        run = start_workloads(lab, machines)
        before, errors, run_of_team = containers(machines[0]), [], ""
        assert OLD_SKEW_POLICY in upgrade(machines[0], new, "--dry-run")["reason"]

        changes = [(machine, new, UPGRADE) for machine in machines]
        changes += [(machine, old, ROLLBACK) for machine in reversed(machines)]
        with Writers(lab, machines) as writers:
            for machine, target, command in changes:
                writers.phase = f"{'rollback' if target is old else 'upgrade'} of {machine.name}"
                result = run_upgrade(machine, command)
                print(writers.phase, result["log"], sep="\n")  # noqa: T201 - the report
                assert result["outcome"] == "succeeded", result
                assert selected_release(machine) == target.id
                writers.phase = f"after the {writers.phase}"
                run_of_team = run_of_team or submit_run_of_team(machine)
                check_cluster(machine, machines, writers)
                if target is old:
                    check_job_of_team_is_hidden(machine, run_of_team)
                elif machine is machines[0]:  # An old leader has dispatched a later global run.
                    check_job_of_team_is_hidden(machines[1], run_of_team)
                    assert "PENDING" in machine.run(f"decube jobs status {run_of_team} -o json")
                assert containers(machine) == before
                errors += errors_of_doctor(machine)
        assert writers.find_losses() == []

        for machine in machines:
            machine.run("touch /opt/end")
        status = json.loads(wait_for(machines[0], f"decube jobs status {run} -o json", "SUCCEEDED"))
        assert status["attempt"] == 1
        assert machines[0].run(f"decube jobs logs {run}") == "begun\nended\n"
        # The old release also starts new pods from what the new one has left.
        machines[0].run("decube rollout restart deployment/web; decube delete pod db-0")
        wait_for(machines[0], "decube rollout status deployment/web")
        wait_for(machines[0], "decube rollout status statefulset/db")
        assert workloads.fetch_service(machines[0], "db").count("started") == 2
        assert errors == []
