"""A node, an executor and a login from the time of one server, while one of three servers fails."""

from __future__ import annotations

import json
import shutil
from typing import TYPE_CHECKING

import pytest
from tests.support.installation import workloads
from tests.support.installation.cluster import (
    IMAGE,
    create_token,
    import_image,
    install,
    join,
    wait_for,
    wait_until_healthy,
)
from tests.support.installation.machines import Lab
from tests.support.tools import require

if TYPE_CHECKING:
    from pathlib import Path

    from tests.support.installation.machines import Machine
    from tests.support.installation.release import Release

pytestmark = [pytest.mark.slow, pytest.mark.requires("root"), pytest.mark.timeout(2400)]

COMMANDS_OF_ROOT = """
decube status; decube health; decube get nodes; decube kubeconfig; decube jobs list
decube snapshots create; decube snapshots list; decube kv put a b; decube kv get a
decube cluster-secret show; decube nodes token create; decube login --web
decube access tokens create ci --signed; decube access status
"""
FILES_OF_ROOT = "find /var/lib/decube -path /var/lib/decube/agent -prune -o -user root -print"
JOB = """
name: wait
command: [sh, -c, 'echo begun; until [ -e /opt/done ]; do sleep 1; done; echo ended']
"""
KUBECTL = 'eval "$(decube kubeconfig)"; cp "$KUBECONFIG" /root/kubeconfig'


def start_pod(client: Machine, node: Machine, name: str) -> None:
    """Create a pod with kubectl, and wait until it runs: sooner than an idle watch would end."""
    container = {"name": "main", "image": IMAGE, "command": ["sleep", "3600"]}
    spec = {"nodeName": node.name, "containers": [container]}
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec}
    kubectl = "/media/kubectl --kubeconfig /root/kubeconfig"
    wait_for(client, f"echo '{json.dumps(pod)}' | {kubectl} apply -f -", limit_s=60)
    wait_for(client, f"decube get pod {name}", "Running", limit_s=90)


def test_a_worker_outlives_each_failure_of_its_first_server(
    tmp_path: Path, release: Release
) -> None:
    with Lab(tmp_path) as lab:
        source = release.share(lab)
        shutil.copy(require("kubectl"), lab.media / "kubectl")
        first, second, third, worker = (lab.add() for _ in range(4))
        install(first, source)
        first.run(COMMANDS_OF_ROOT)
        for role in ("node", "executor"):
            join(worker, source, first, role, create_token(first, f"--as {role}"))
        import_image(lab, worker)
        invitation = first.attempt(
            "decube access tokens create ada --group system:masters -y"
        ).stderr
        worker.run(next(line for line in invitation.splitlines() if "login --address" in line))

        for server in (second, third):
            join(server, source, first)
        wait_until_healthy((first, second, third))
        for server in (first, third):
            server.run(f"{COMMANDS_OF_ROOT}\ndecube cluster status")
            assert not server.run(FILES_OF_ROOT)
        for file in (
            "/var/lib/decube/agent/servers",
            "$(find /var/lib/decube-executor -name servers.json)",
        ):
            wait_for(worker, f"grep {second.address} {file} && grep {third.address} {file}")
        for server in (first, second, third):
            server.run("systemctl stop decube-executor")
        workloads.apply(worker, JOB)
        run = worker.run("decube jobs run wait -o name").strip()
        wait_for(worker, f"decube jobs logs {run}", "begun")
        worker.run(KUBECTL)
        start_pod(worker, worker, "before")

        first.network.cut_to((second.address, third.address))
        start_pod(worker, worker, "partition")
        first.network.heal()
        wait_for(first, "decube health")

        # After a restart, the agent prefers its configured server again.
        restart = "systemctl kill --kill-whom=main -s KILL decube-agent decube-executor"
        worker.run(restart)
        start_pod(worker, worker, "healed")
        first.run("systemctl kill --kill-whom=main -s STOP decube")
        start_pod(worker, worker, "hang")

        first.cut_power()
        worker.run(restart)
        start_pod(worker, worker, "power-cut")
        worker.run("touch /opt/done")
        wait_for(worker, f"decube jobs logs {run}", "begun\nended\n")
        status = json.loads(wait_for(worker, f"decube jobs status {run} -o json", "SUCCEEDED"))
        assert status["attempt"] == 1
        events = json.loads(worker.run("decube get events -A -o json"))["items"]
        not_ready = [event for event in events if event["reason"] == "NodeNotReady"]
        assert worker.name not in {event["involvedObject"]["name"] for event in not_ready}
