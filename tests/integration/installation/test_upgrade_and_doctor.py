"""`decube upgrade` and `decube doctor` on machines with systemd."""

from __future__ import annotations

import json
import subprocess
from typing import TYPE_CHECKING

import pytest
from tests.support.installation import workloads
from tests.support.installation.cluster import (
    import_image,
    install_cluster,
    join,
    wait_for,
    wait_until_healthy,
)
from tests.support.installation.machines import Lab
from tests.support.installation.upgrades import derive_release, selected_release, upgrade
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from tests.support.installation.machines import Machine
    from tests.support.installation.release import Release

pytestmark = [pytest.mark.slow, pytest.mark.requires("root"), pytest.mark.timeout(1800)]

PIDS = "systemctl show --value --property=MainPID decube decube-agent decube-executor"
LONG_JOB = "echo once >> /tmp/starts; until [ -e /tmp/end ]; do sleep 1; done; echo ended"


@pytest.fixture
def lab(tmp_path: Path) -> Iterator[Lab]:
    with Lab(tmp_path) as lab:
        yield lab


def doctor(machine: Machine, command: str = "decube") -> dict[str, str]:
    """Return the warnings and errors by check, but not those that every new cluster has."""
    done = machine.attempt(f"{command} doctor --timeout 2m -o json")
    found: dict[str, str] = {}
    for finding in json.loads(done.stdout)["findings"]:
        is_usual = (
            finding["check"] == "backups/location" or "not synchronized" in finding["message"]
        )
        if finding["severity"] in ("warning", "error") and not is_usual:
            line = f"{finding['severity']}: {finding['message']}\n"
            found[finding["check"]] = found.get(finding["check"], "") + line
    return found


def put(machine: Machine, key: str) -> None:
    machine.run(f"decube kv put {key} value")


def has(machine: Machine, key: str) -> bool:
    return "value" in machine.attempt(f"decube kv get {key}").stdout


def test_containers_and_jobs_outlive_upgrades_and_rollbacks(lab: Lab, release: Release) -> None:
    # On a busy machine, a restart and a rollback can take longer than the usual TTL.
    (machine,) = install_cluster(lab, release.share(lab), 1, "--set jobs.executor_ttl=5m")
    assert doctor(machine) == {}
    import_image(lab, machine)
    workloads.apply(machine, workloads.DATABASE)
    workloads.fetch_service(machine, "db")
    job = {"name": "long", "command": ["sh", "-c", LONG_JOB], "on_lost": "fail"}
    machine.run("decube jobs create -f -", json.dumps(job))
    run_id = machine.run("decube jobs run long -o name").strip().rpartition("/")[2]
    wait_for(machine, "cat /tmp/starts")
    machine.run("umask 077; echo CHANGED=1 >> /etc/decube/environment; decube install")

    second, pids = derive_release(release, lab.media, 1), machine.run(PIDS)
    assert upgrade(machine, second, "--dry-run")["outcome"] == "planned"
    machine.run("cp -a /etc/decube/config.yaml /tmp; echo 'old: 1' >> /etc/decube/config.yaml")
    assert "cannot run here" in upgrade(machine, second)["reason"]
    machine.run("cp -a /tmp/config.yaml /etc/decube")
    assert (machine.run(PIDS), machine.run("ls /opt/decube/releases")) == (pids, f"{release.id}\n")

    archive = lab.media / "second.tar"
    subprocess.run(["tar", "-cf", archive, "-C", lab.media, second.directory.name], check=True)
    subprocess.run(["sh", "-c", "sha256sum second.tar > SHA256SUMS"], cwd=lab.media, check=True)
    result = upgrade(machine, second._replace(archive=archive))
    assert (result["outcome"], selected_release(machine)) == ("succeeded", second.id), result
    assert result["snapshot"] in machine.run("decube snapshots list -o name")
    assert upgrade(machine, second)["outcome"] == "unchanged"
    assert "is older" in upgrade(machine, release)["reason"]
    assert doctor(machine) == {}

    for number, flaw in ((2, "server exits"), (3, "agent exits")):
        result = upgrade(machine, derive_release(release, lab.media, number, flaw))  # type: ignore[arg-type]
        assert (result["outcome"], result["exit_code"]) == ("rolled back", 7), result
        assert "this release is broken" in result["reason"]
    assert doctor(machine).keys() == {"machine/upgrade"}

    last = derive_release(release, lab.media, 4)
    assert upgrade(machine, last)["outcome"] == "succeeded"
    # containerd, the shim and the supervisor still run the first release.
    assert machine.run("ls /opt/decube/releases").split() == [release.id, second.id, last.id]
    put(machine, "after")
    assert upgrade(machine, options="--rollback")["outcome"] == "succeeded"
    assert (selected_release(machine), has(machine, "after")) == (second.id, True)

    machine.run("touch /tmp/end")
    assert machine.run(f"decube jobs logs {run_id} --follow; cat /tmp/starts") == "ended\nonce\n"
    assert workloads.fetch_service(machine, "db").count("started") == 1


def test_newer_data_is_replaced_only_visibly(lab: Lab, release: Release) -> None:
    (machine,) = install_cluster(lab, release.share(lab), servers=1)
    # Writes continue between the snapshot and the stop of the server.
    writer = "n=0; while decube kv put key/$((++n)) value; do echo $n > /tmp/written; done"
    machine.run(f"echo '{writer}' > /tmp/writer; systemd-run bash /tmp/writer")
    wait_for(machine, "cat /tmp/written")
    result = upgrade(machine, derive_release(release, lab.media, 1, "newer data, server exits"))
    assert result["outcome"] == "rolled back", result
    assert has(machine, f"key/{machine.run('cat /tmp/written').strip()}")
    assert result["kept_data"] in doctor(machine)["machine/upgrade"]
    machine.run(f"rm -r {result['kept_data']}")

    newer = derive_release(release, lab.media, 2, "newer data")
    assert upgrade(machine, newer)["outcome"] == "succeeded"
    put(machine, "after")
    result = upgrade(machine, options="--rollback")
    assert (result["outcome"], has(machine, "after")) == ("rolled back", True), result
    assert "--restore-snapshot" in result["reason"]
    result = upgrade(machine, options="--rollback --restore-snapshot")
    assert (result["outcome"], selected_release(machine)) == ("succeeded", release.id), result
    assert (has(machine, "key/1"), has(machine, "after")) == (True, False)
    assert "are not in the store" in result["log"]


def test_an_upgrade_continues_after_a_power_cut_in_each_phase(lab: Lab, release: Release) -> None:
    (machine,) = install_cluster(lab, release.share(lab), servers=1)
    put(machine, "before")
    broken = derive_release(release, lab.media, 2, "server hangs")
    good = derive_release(release, lab.media, 1)
    for target, phases in ((good, ("snapshot", "switch", "restart")), (broken, ("undo",))):
        timeout = "5m" if target is good else "45s"
        machine.run(
            f"systemd-run decube upgrade /media/{target.directory.name} --timeout {timeout}"
        )
        for phase in phases:
            wait_for_phase(machine, phase, target)
            machine.cut_power()
            machine.boot()
        result = upgrade(machine)
        assert result["outcome"] == ("succeeded" if target is good else "rolled back"), result
        assert "after an interruption" in result["log"]
        assert (selected_release(machine), has(machine, "before")) == (good.id, True)
    assert not machine.path("/etc/systemd/system/decube-upgrade.service").exists()


def wait_for_phase(machine: Machine, phase: str, target: Release) -> None:
    """Wait until a phase has begun. A short one may already be over."""
    order = ["snapshot", "switch", "restart", "undo", "done"]
    record = machine.path("/opt/decube/upgrade.json")

    def has_begun() -> bool:
        state = json.loads(record.read_text()) if record.exists() else None
        return (
            state is not None
            and state["target"]["id"] == target.id
            and order.index(state["phase"]) >= order.index(phase)
            and (state["attempts"] > 0 or state["phase"] != phase)
        )

    wait_until(has_begun, f"the phase {phase} has begun", 600)


def test_a_cluster_upgrades_one_server_at_a_time(lab: Lab, release: Release) -> None:
    source, node = release.share(lab), lab.add()
    assert doctor(node, f"{source}/bin/decube") == {}
    servers = install_cluster(lab, source)
    join(node, source, servers[0], "node")
    second = derive_release(release, lab.media, 1)

    servers[2].run("systemctl stop decube")
    wait_until(lambda: "is down" in doctor(servers[0]).get("cluster/store", ""), "it is down", 300)
    assert "cannot lose this server" in upgrade(servers[0], second)["reason"]
    assert servers[2].address in doctor(node)["network/servers"]
    assert "is stopped" in doctor(servers[2])["machine/services"]
    servers[2].run("systemctl start decube")
    wait_until_healthy(servers)

    as_if_another_upgrades = "decube leases run --name decube-upgrade --ttl 5m --"
    done = servers[0].attempt(
        f"{as_if_another_upgrades} decube upgrade /media/{second.directory.name}"
    )
    assert "is being upgraded" in done.stderr
    assert upgrade(servers[0], second)["outcome"] == "succeeded"
    assert "the versions differ" in doctor(servers[1])["cluster/versions"]
    for machine in (*servers[1:], node):
        result = upgrade(machine, second)
        assert result["outcome"] == "succeeded", result
    assert (doctor(servers[0]), doctor(node)) == ({}, {})
