"""Three machines of real releases change to this version and back: 0.7.0 under writes.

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
from tests.support.installation.notes import Notes
from tests.support.installation.release import build_release
from tests.support.installation.released import build_released
from tests.support.installation.root_shell import RootShell
from tests.support.installation.signing import write_checksums
from tests.support.installation.upgrades import run_upgrade, selected_release
from tests.support.installation.writers import Writers
from tests.support.manual.guide import Guide
from tests.support.old_release import OLDEST_MIXED
from tests.support.tools import ROOT
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from collections.abc import Sequence
    from pathlib import Path

    from tests.support.installation.machines import Machine
    from tests.support.installation.release import Release

pytestmark = [pytest.mark.slow, pytest.mark.requires("root"), pytest.mark.timeout(5400)]

LONG_JOB = "echo begun; until [ -e /opt/end ]; do sleep 1; done; echo ended"
UPGRADE = "sh /media/install.sh /media upgrade"
ROLLBACK = "decube upgrade --rollback"
OLD_SKEW_POLICY = "works with the versions from 0.1 up to the next minor one"
OLD_SETTINGS = "--set jobs.notifications.use_proxy=true --set snapshot.anonymous_count_max=3"
OLD_VARIABLE = "DECUBE_JOBS_NOTIFICATIONS_SIGNING_SECRET=secret"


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


def publish_release(lab: Lab) -> Release:
    """Put this version and its install script on the media."""
    new = build_release(lab.media, has_archive=True)
    assert new.archive
    write_checksums(new.archive)
    shutil.copy(ROOT / "deploy/install.sh", lab.media)
    return new


def check_settings_are_renamed(machine: Machine) -> None:
    assert '\nnotifications.use_proxy: "true"\n' in machine.run("cat /etc/decube/config.yaml")
    assert "DECUBE_NOTIFICATIONS_SIGNING_SECRET=" in machine.run("cat /etc/decube/environment")


def test_three_machines_are_upgraded_and_rolled_back_under_writes(tmp_path: Path) -> None:
    with Lab(tmp_path) as lab:
        old, new = build_released(OLDEST_MIXED, lab.media), publish_release(lab)
        machines = install_cluster(lab, f"/media/{old.directory.name}", options=OLD_SETTINGS)
        assert "0.7.0" in machines[0].run("decube --version")
        for machine in machines:
            machine.run(f"umask 077; echo {OLD_VARIABLE} >> /etc/decube/environment")
        run = start_workloads(lab, machines)
        notes = Notes(machines[0])
        notes.deploy_with_old_release()
        before, errors = containers(machines[0]), []
        assert run_upgrade(machines[0], f"{UPGRADE} --dry-run")["outcome"] == "planned"
        assert OLD_VARIABLE in machines[0].run("cat /etc/decube/environment")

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
                check_cluster(machine, machines, writers)
                check_settings_are_renamed(machine)
                assert containers(machine) == before
                if (machine, target) == (machines[-1], new):
                    notes.check_adoption()
                    notes.deploy_and_roll_back()
                notes.check_nothing_has_restarted()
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


def test_an_older_cluster_is_upgraded_with_its_services_stopped(tmp_path: Path) -> None:
    with Lab(tmp_path) as lab:
        old, new = build_released("039e062e", lab.media), publish_release(lab)
        machines = install_cluster(lab, f"/media/{old.directory.name}")
        first, shells = machines[0], [RootShell(machine) for machine in machines]
        import_image(lab, *machines)
        workloads.apply(first, workloads.DATABASE)
        workloads.publish_job(first)
        wait_for(first, "decube rollout status statefulset/db")
        before = containers(first)
        assert "stop the services on all machines" in run_upgrade(first, UPGRADE)["reason"]

        guide = Guide("older-versions.md", tmp_path)
        guide.placeholders["install.sh RELEASE_URL --key minisign.pub"] = "/media/install.sh /media"
        guide.run("sudo decube snapshots create", shells[0])
        for release, command in ((new, guide.commands("sudo sh")[0]), (old, ROLLBACK)):
            for shell in shells:
                guide.run("sudo systemctl stop", shell)
            for shell in shells:
                shell.run(command)
                assert selected_release(shell.machine) == release.id
            wait_until_healthy(machines)
            assert workloads.fetch_service(first, "db").count("started") == 1
            assert workloads.JOB_OUTPUT in first.run("decube jobs run report --wait")
            assert containers(first) == before
