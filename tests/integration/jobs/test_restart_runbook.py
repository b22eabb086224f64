"""`examples/runbooks/restart-nodes.yaml` on simulated nodes. No machine restarts."""

from __future__ import annotations

import json
import shutil
from contextlib import closing
from typing import TYPE_CHECKING, NamedTuple

import pytest
from tests.support.jobs.examples import publish, step_states, succeed
from tests.support.jobs.executor_process import ExecutorProcess
from tests.support.jobs.runbooks import Member, Shop
from tests.support.orchestrator.server import Orchestrator
from tests.support.tools import require
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

SSH = """#!/bin/sh -e
node=$3
kubectl() {{ command kubectl --kubeconfig {kubeconfig} --cache-dir {directory}/cache "$@"; }}
cordoned=$(kubectl get nodes --field-selector spec.unschedulable=true -l pool=web -o name)
pods=$(kubectl get pods --field-selector spec.nodeName=$node -l app=web -o name)
echo $node $cordoned $pods >>{directory}/calls
if [ -e {directory}/$node.unreachable ]; then echo "no route to $node" >&2; exit 255; fi
if [ -e {directory}/$node.dead ]; then exit; fi
kubectl patch node $node --subresource status -p '{{"status":{{"nodeInfo":{{"bootID":"'$$'"}}}}}}'
"""
"""Records the cordoned nodes and the pods of its node, and reports a boot as the agent would."""
DAEMON_SET = """
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: logs}
spec:
  selector: {matchLabels: {app: logs}}
  template: {metadata: {labels: {app: logs}}, spec: {containers: [{name: logs, image: logs}]}}
"""


class Fleet(NamedTuple):
    ada: Member
    node: Orchestrator
    directory: Path

    def take_calls(self) -> list[str]:
        calls = self.directory / "calls"
        lines = calls.read_text().splitlines()
        calls.unlink()
        return lines

    def cordoned(self) -> list[str]:
        selector = "--field-selector=spec.unschedulable=true"
        return self.node.kubectl("get", "nodes", selector, "-o", "name").split()


@pytest.fixture(scope="module")
def fleet(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Fleet]:
    directory = tmp_path_factory.mktemp("restart")
    with Orchestrator(directory) as node:
        node.ensure_started()
        # Jobs find only these programs: neither the real ssh, nor sudo or systemctl.
        programs = directory / "bin"
        programs.mkdir()
        for name in ("sh", "sleep"):
            (programs / name).symlink_to(str(shutil.which(name)))
        (programs / "kubectl").symlink_to(require("kubectl"))
        (programs / "ssh").write_text(SSH.format(directory=directory, kubeconfig=node.kubeconfig))
        (programs / "ssh").chmod(0o755)
        executor = ExecutorProcess(directory / "executor", node.rest_address)
        with node.simulated_nodes(3), closing(executor):
            ada = Shop(node).ada
            grant = ("--executor", executor.name, "--label", "role=bastion", "-o", "json")
            token = json.loads(succeed(ada, "access", "tokens", "create", *grant))["token"]
            executor.start("--token", token, environment={"PATH": str(programs)})
            node.kubectl("label", "nodes", "--all", "pool=web")
            node.kubectl("create", "deployment", "web", "--image=web", "--replicas=3")
            node.kubectl("create", "-f", "-", given=DAEMON_SET)
            node.kubectl("rollout", "status", "deployment/web", "daemonset/logs")
            publish(ada, "restart-nodes")
            yield Fleet(ada, node, directory)


def test_it_stops_at_a_failure_names_the_cordoned_node_and_continues_there(fleet: Fleet) -> None:
    ada, fault = fleet.ada, fleet.directory / "simulated-1.unreachable"
    fault.touch()
    run_id = succeed(ada, "jobs", "run", "restart-nodes", "selector=pool=web")
    assert ada.wait(run_id)["state"] == "FAILED"
    assert fleet.take_calls() == [f"simulated-{n} node/simulated-{n}" for n in (0, 1)]
    assert fleet.cordoned() == ["node/simulated-1"]
    assert step_states(ada, run_id)[-1] == ("none-cordoned", "FAILED")
    assert "still cordoned: node/simulated-1" in succeed(ada, "jobs", "logs", run_id)

    fault.unlink()
    succeed(ada, "jobs", "retry", run_id, "--from-failed", "--wait")
    assert fleet.take_calls() == [f"simulated-{n} node/simulated-{n}" for n in (1, 2)]
    assert not fleet.cordoned()


@pytest.mark.slow
def test_it_waits_for_the_boot_and_leaves_a_node_that_was_cordoned_before(fleet: Fleet) -> None:
    ada, fault = fleet.ada, fleet.directory / "simulated-1.dead"
    fault.touch()
    fleet.node.kubectl("cordon", "simulated-0")
    run_id = succeed(ada, "jobs", "run", "restart-nodes", "selector=pool=web")
    wait_until((fleet.directory / "calls").exists, "a node was told to restart")
    succeed(ada, "jobs", "cancel", run_id)
    assert ada.wait(run_id)["state"] == "CANCELLED"
    assert [call.split()[0] for call in fleet.take_calls()] == ["simulated-1"]
    log = succeed(ada, "jobs", "logs", run_id)
    assert "still cordoned: node/simulated-0 node/simulated-1" in log
    fault.unlink()
    fleet.node.kubectl("uncordon", "simulated-0", "simulated-1")


@pytest.mark.slow
def test_a_selector_without_nodes_fails(fleet: Fleet) -> None:
    done = fleet.ada.cli("jobs", "run", "restart-nodes", "selector=pool=wbe", "--wait")
    assert done.returncode
    assert "nodes: none match" in done.stdout
