"""Each manager responds to administrators and load balancers, also without etcd."""

from __future__ import annotations

import http.client
import json
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from tests.support.etcd_clusters.managed_cluster import ManagedMachine, managed_cluster
from tests.support.waiting import wait_until
from tools.ports import free_port

MEMORY_KB_MAX = 29 << 10


def test_each_machine_shows_the_whole_cluster(tmp_path: Path) -> None:
    with managed_cluster(tmp_path) as cluster:
        cluster.start()
        cluster.wait_until_complete()
        leader = cluster.leader
        for machine in cluster.machines:
            machine.wait_until_healthy()
            found = machine.ask("status")
            assert (found["healthy"], found["leader"], found["tolerates"]) == (True, leader.name, 1)
            assert [member["name"] for member in found["machines"]] == ["m1", "m2", "m3"]
        assert "healthy, 1 more can fail" in leader.run("status")
        assert "follower" in leader.run("members")


def test_status_says_why_a_cluster_without_a_majority_is_unhealthy(tmp_path: Path) -> None:
    with managed_cluster(tmp_path) as cluster:
        cluster.start()
        cluster.wait_until_complete()
        left, *lost = cluster.machines
        for machine in lost:
            machine.cut_power()
        wait_until(lambda: not left.ask("status", code=7)["leader"], "the leader is gone")
        found = left.ask("status", code=7)
        assert found["reason"] == "1 of 3 members respond, and 2 must"
        assert "which does not respond" in left.run("history", code=7)


def test_status_says_on_each_machine_why_backups_fail(tmp_path: Path) -> None:
    """A directory that was unmounted was only logged, and the status showed a healthy cluster."""
    mounted = tmp_path / "mounted"
    mounted.mkdir()
    with managed_cluster(tmp_path) as cluster:
        cluster.common["snapshot"] = {"location": str(mounted), "interval": "100ms"}
        cluster.start()
        cluster.wait_until_complete()
        mounted.rename(tmp_path / "unmounted")
        problem = f"the directory {mounted} does not exist"
        for machine in cluster.machines:
            wait_until(
                lambda member=machine: member.ask("status")["backup_problem"], "backups fail"
            )
            assert machine.ask("status")["backup_problem"] == problem
        assert f"failing: {problem} (newest: " in machine.run("status")


def test_status_works_while_etcd_does_not_run(tmp_path: Path) -> None:
    with managed_cluster(tmp_path) as cluster:
        first = cluster.machines[0]
        cluster.start(first)
        wait_until(lambda: first.logged("found 1 of 3 machines"), "the machine waits")
        found = first.ask("status", code=7)
        assert found["reason"] == "found 1 of 3 machines"
        assert found["machines"][0]["role"] == "waiting"
        # The reason made the table as wide as the text, once for each machine.
        assert first.run("status", code=7).count("found 1 of 3 machines") == 1
        assert "unknown while the cluster is unhealthy" in first.run("status", code=7)


def test_without_a_manager_the_commands_say_how_to_start_it(tmp_path: Path) -> None:
    with managed_cluster(tmp_path, 1) as cluster:
        (machine,) = cluster.machines
        machine.directory.with_suffix(".yaml").write_text(f"dataDir: {machine.directory}")
        said = machine.run("status", code=7)
        assert f"no manager runs on {machine.directory}" in said
        assert "`decube cluster run -c FILE` starts it" in said


def test_load_balancers_find_the_leader_and_the_replicas(tmp_path: Path) -> None:
    with managed_cluster(tmp_path) as cluster:
        ports = {machine.name: free_port() for machine in cluster.machines}
        for machine in cluster.machines:
            machine.settings["apiAddr"] = f"127.0.0.1:{ports[machine.name]}"
        cluster.form()

        def tells_roles(machine: ManagedMachine) -> bool:
            leader = cluster.leader
            port, leads = ports[machine.name], machine is leader
            expected = {"/primary": leads, "/leader": leads, "/replica": not leads}
            expected |= {"/health": True, "/readiness": True, "/liveness": True}
            expected["/replica?lag=1000"] = not leads
            return response_of(port, "/cluster")["leader"] == leader.name and all(
                status_of(port, method, path) == (200 if holds else 503)
                for path, holds in expected.items()
                for method in ("GET", "HEAD")
            )

        for machine in cluster.machines:
            # On a busy machine, another member can be elected between two requests.
            wait_until(partial(tells_roles, machine), f"{machine.name} tells the roles")
            port = ports[machine.name]
            assert status_of(port, "OPTIONS", "/primary") == 200
            assert status_of(port, "POST", "/primary") == 405
            assert status_of(port, "GET", "/replica?lag=much") == 400
            assert status_of(port, "GET", "/secrets") == 404
            assert len(response_of(port, "/members")) == 3


@pytest.mark.cold_start
def test_an_idle_manager_is_small(tmp_path: Path) -> None:
    """The parser of the command line and rich stayed imported, with at least 6 MB."""
    with managed_cluster(tmp_path, 1) as cluster:
        (machine,) = cluster.machines
        machine.settings["apiAddr"] = f"127.0.0.1:{free_port()}"
        cluster.start()
        machine.wait_until_healthy()
        wait_until(lambda: machine.ask("status")["last_backup"], "there is a backup")
        assert anonymous_kb(machine) <= MEMORY_KB_MAX


def anonymous_kb(machine: ManagedMachine) -> int:
    """Return a manager's own memory. How much of its files is mapped depends on the page cache."""
    lines = Path(f"/proc/{machine.manager_pid}/status").read_text().splitlines()
    return next(int(line.split()[1]) for line in lines if line.startswith("RssAnon"))


def status_of(port: int, method: str, path: str) -> int:
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=10)
    try:
        connection.request(method, path)
        response = connection.getresponse()
        response.read()
        return response.status
    finally:
        connection.close()


def response_of(port: int, path: str) -> Any:  # noqa: ANN401 - what JSON holds
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=10)
    try:
        connection.request("GET", path)
        return json.load(connection.getresponse())
    finally:
        connection.close()
