"""Three blank machines with systemd, and one command on each."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

import pytest
from tests.support.installation import workloads
from tests.support.installation.cluster import (
    create_token,
    executors,
    fetch,
    import_image,
    install,
    join,
    ready_nodes,
    wait_for,
    wait_until_healthy,
)
from tests.support.installation.machines import Lab
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from tests.support.installation.release import Release

pytestmark = [pytest.mark.slow, pytest.mark.requires("root"), pytest.mark.timeout(2400)]


@pytest.fixture
def lab(tmp_path: Path) -> Iterator[Lab]:
    with Lab(tmp_path) as lab:
        yield lab


def test_three_servers_run_applications_and_replace_the_first(lab: Lab, release: Release) -> None:
    source = release.share(lab)
    first, second, third = machines = [lab.add() for _ in range(3)]
    command = install(first, source, "--set snapshot.interval=2h")["join"]["server_command"]
    assert "waits until one more" in second.run(f"{source}/bin/{command}")
    assert install(first, source)["changed"] is False  # It is degraded, but serves.
    assert "3 servers: m1, m2, m3" in third.run(f"{source}/bin/{command}")
    wait_until_healthy(machines)
    assert len({machine.run("cat /etc/decube/config.yaml") for machine in machines}) == 1

    import_image(lab, *machines)
    workloads.apply(second, workloads.WEB)
    workloads.apply(third, workloads.DATABASE)
    workloads.publish_job(first)
    second.run("decube jobs schedule create often report --cron '* * * * *'")
    wait_for(first, "decube rollout status deployment/web")
    pods = json.loads(first.run("decube get pods -l app=web -o json"))["items"]
    assert len({pod["spec"]["nodeName"] for pod in pods}) > 1
    for pod in pods:
        assert pod["metadata"]["name"] in fetch(third, pod["status"]["podIP"])
    for machine in machines:
        assert "web-" in workloads.fetch_service(machine, "web")
        assert "started" in workloads.fetch_service(machine, "db")
    wait_for(third, "decube jobs runs", "SUCCEEDED")

    first.cut_power()
    wait_for(second, "decube jobs run report --wait", workloads.JOB_OUTPUT)
    first.erase_disk()
    first.boot()
    join(first, source, second)
    wait_until_healthy(machines)
    third.cut_power()
    wait_for(first, "decube jobs run report --wait", workloads.JOB_OUTPUT)


def test_nodes_and_executors_join_with_their_own_tokens(lab: Lab, release: Release) -> None:
    source, server, worker = release.share(lab), lab.add(), lab.add()
    install(server, source)
    command = f"{source}/bin/decube join {server.address} --token-file -"
    token = create_token(server, "--as node")
    token_id, _, fingerprint = token.split(".")
    for options, given, message in (
        ("", f"{token_id}.wrong.{fingerprint}", "the token is not valid"),
        ("--as server", token, "the token is for nodes"),
        ("--name m1", token, "m1"),
    ):
        done = worker.attempt(f"{command} {options}", given)
        assert (done.returncode > 1, message in done.stderr) == (True, True), done.stderr
    assert "would join the cluster" in worker.run(f"{command} --dry-run", token)
    worker.run("test ! -e /opt/decube -a ! -e /etc/decube -a ! -e /var/lib/decube")

    assert join(worker, source, server, "node", token)["roles"] == ["node"]
    assert ready_nodes(server) == {"m1", "m2"}
    assert "has joined the cluster" in worker.attempt("decube install").stderr
    server.run(f"decube delete secret -n kube-system node-token-{token_id}")
    assert join(worker, source, server, "node", token)["changed"] is False

    token = create_token(server, "--as executor")
    assert join(worker, source, server, "executor", token)["roles"] == ["node", "executor"]
    wait_until(lambda: "m2" in executors(server), "the executor has connected")
    assert "decube nodes retire m2" in worker.run("decube uninstall")

    server.run("decube nodes retire m2 --now --yes")
    install(worker, source)
    done = worker.attempt(command, create_token(server))
    assert "another cluster" in done.stderr
