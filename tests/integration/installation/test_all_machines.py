"""`decube upgrade --all` and `decube nodes reboot` on three servers, a node and an executor.

The tests share one lab, because it takes minutes to install. None needs the result of another.
"""

from __future__ import annotations

import json
import threading
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any, NamedTuple

import pytest
from tests.support.installation import workloads
from tests.support.installation.cluster import (
    fetch,
    import_image,
    install,
    wait_for,
    wait_until_healthy,
)
from tests.support.installation.load import NODE_PORT, Load
from tests.support.installation.machines import Lab, Machine
from tests.support.installation.upgrades import derive_release, pack_release, selected_release
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from collections.abc import Iterator

    from tests.support.installation.release import Release

pytestmark = [pytest.mark.slow, pytest.mark.requires("root"), pytest.mark.timeout(3600)]

BOOT_ID = "cat /proc/sys/kernel/random/boot_id"
BUDGET = """
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {{name: web}}
spec: {{minAvailable: {}, selector: {{matchLabels: {{app: web}}}}}}
"""
WEB = workloads.WEB.replace(
    "ports: [{port: 80}]", f"type: NodePort\n  ports: [{{port: 80, nodePort: {NODE_PORT}}}]"
)


class Cluster(NamedTuple):
    lab: Lab
    release: Release

    @property
    def machines(self) -> list[Machine]:
        return self.lab.machines

    def run_plan(self, command: str, code: int = 0, machine: int = 0) -> dict[str, Any]:
        done = self.machines[machine].attempt(f"{command} -o json", timeout_s=2400)
        print(command, done.stderr, sep="\n")  # noqa: T201 - the progress explains a failure
        assert done.returncode == code, done.stdout + done.stderr
        return dict(json.loads(done.stdout))

    def releases(self) -> list[str]:
        return [selected_release(machine) for machine in self.machines]

    def cordoned(self) -> list[str]:
        nodes = json.loads(wait_for(self.machines[0], "decube get nodes -o json"))["items"]
        return [node["metadata"]["name"] for node in nodes if node["spec"].get("unschedulable")]


def states(plan: dict[str, Any]) -> list[str]:
    return [entry["state"] for entry in sorted(plan["machines"], key=lambda entry: entry["name"])]


def message(plan: dict[str, Any], name: str) -> str:
    return str(next(entry["message"] for entry in plan["machines"] if entry["name"] == name))


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory, release: Release) -> Iterator[Cluster]:
    with Lab(tmp_path_factory.mktemp("lab"), has_boot_ids=True) as lab:
        directory, machines = release.share(lab), [lab.add() for _ in range(5)]
        first, program = machines[0], f"{directory}/bin/decube"
        first.run(f"{program} upgrade --create-key /root/admin.key")
        join = install(first, directory, "--trust-key /root/admin.key.pub")["join"]
        for machine, role in zip(
            machines[1:], ("server", "server", "node", "executor"), strict=True
        ):
            command = join["server_command"].replace("--as server", f"--as {role}")
            machine.run(command.replace("decube", program, 1))
        wait_until_healthy(machines[:3])
        import_image(lab, *machines[:4])
        workloads.apply(first, WEB)
        first.run("decube rollout status deployment/web")
        for machine in machines[:4]:
            fetch(first, machine.address, NODE_PORT)
        yield Cluster(lab, release)


def test_five_machines_are_upgraded_under_load_and_rolled_back(cluster: Cluster) -> None:
    lab, machines = cluster.lab, cluster.machines
    newer = derive_release(cluster.release, lab.media, 1)
    command = f"decube upgrade {pack_release(newer)} --all --sign-key /root/admin.key"
    with Load(lab, machines[:3], machines[:4]) as load:
        plan = cluster.run_plan(command)
    assert states(plan) == ["done"] * 5
    assert cluster.releases() == [newer.id] * 5
    assert load.failures == []
    assert min(load.succeeded["API"], load.succeeded["Service"]) > 100

    # The plan goes on without its command.
    machines[1].run(
        "touch /tmp/log; decube upgrade --all --rollback > /tmp/log 2>&1 & "
        "until grep -q 'can change' /tmp/log; do kill -0 $!; sleep 0.2; done; kill -KILL $!"
    )
    assert states(cluster.run_plan("decube upgrade --all --resume", machine=2)) == ["done"] * 5
    assert cluster.releases() == [cluster.release.id] * 5


def test_a_broken_release_stops_after_the_first_machine(cluster: Cluster) -> None:
    lab, machines, before = cluster.lab, cluster.machines, cluster.releases()
    archive = pack_release(derive_release(cluster.release, lab.media, 2, "server exits"))
    machines[0].run("decube upgrade --create-key /root/other.key")
    plan = cluster.run_plan(f"decube upgrade {archive} --all --sign-key /root/other.key", 7)
    assert states(plan) == ["failed"] * 5
    assert "does not trust the key" in message(plan, "m5")

    with Load(lab, machines[:3], machines[:4]) as load:
        plan = cluster.run_plan(f"decube upgrade {archive} --all --sign-key /root/admin.key", 7)
    assert (plan["state"], states(plan)) == ("stopped", ["failed", *["pending"] * 4])
    assert "this release is broken" in message(plan, "m1")
    assert cluster.releases() == before
    assert load.failures == []
    wait_until_healthy(machines[:3])
    assert "has stopped: m1 failed" in machines[1].attempt("decube doctor").stdout
    assert cluster.run_plan("decube upgrade --all --cancel")["state"] == "cancelled"


@contextmanager
def firmware(cluster: Cluster) -> Iterator[list[str]]:
    """Boot each machine that has shut down, and yield their names in that order."""
    for machine in cluster.machines:
        machine.assert_reboots_only_itself("decube-updater")
    booted: list[str] = []
    stopped = threading.Event()

    def watch() -> None:
        while not stopped.wait(0.2):
            down = [machine for machine in cluster.machines if machine.has_shut_down]
            for machine in down:
                machine.cut_power()
                machine.boot()
            booted.extend([" and ".join(machine.name for machine in down)] if down else [])

    thread = threading.Thread(target=watch)
    thread.start()
    try:
        yield booted
    finally:
        stopped.set()
        thread.join()


def test_all_machines_reboot_within_budgets_and_after_their_jobs(cluster: Cluster) -> None:
    first, second = cluster.machines[:2]
    with firmware(cluster) as booted:
        workloads.apply(first, BUDGET.format(3))
        pods = json.loads(first.run("decube get pods -l app=web -o json"))["items"]
        node = pods[0]["spec"]["nodeName"]
        plan = cluster.run_plan(f"decube nodes reboot {node} --yes --timeout 15s", 7)
        assert "disruption budget web" in message(plan, node)
        assert (booted, cluster.cordoned()) == ([], [])

        workloads.apply(first, BUDGET.format(2))
        first.run("decube drain m4 --ignore-daemonsets")
        job = {"name": "slow", "command": ["sh", "-c", "sleep 60; echo finished"]}
        first.run("cat > /tmp/job.json; decube jobs create -f /tmp/job.json", json.dumps(job))
        before = [machine.run(BOOT_ID) for machine in cluster.machines]
        for _ in range(10):
            first.run("decube jobs run slow")
        # In the background: a shutdown would stop `nsenter`, and then wait for it.
        second.run("setsid --fork decube nodes reboot --all --yes > /root/log 2>&1 < /dev/null")
        wait_for(second, "cat /root/log", "[0/5]")
        wait_until(lambda: "m2" in booted, "the machine of the command has rebooted", 2400)
        plan = cluster.run_plan("decube nodes reboot --resume")
    log = second.run("cat /root/log")
    assert "this machine, m2, goes last" in log
    assert "jobs still run on its executor" in log
    assert (states(plan), booted) == (["done"] * 5, ["m1", "m3", "m4", "m5", "m2"])
    assert {machine.run(BOOT_ID) for machine in cluster.machines}.isdisjoint(before)
    assert cluster.cordoned() == ["m4"]
    runs = json.loads(first.run("decube jobs runs -o json"))["runs"]
    assert {run["state"] for run in runs} == {"SUCCEEDED"}
    first.run("decube drain m4 --undo; decube rollout status deployment/web")
