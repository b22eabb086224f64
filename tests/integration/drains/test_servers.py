"""A drain across a restart and a failover, beside a server of 0.7.0, and in another Kubernetes."""

from __future__ import annotations

import json
from contextlib import contextmanager
from typing import TYPE_CHECKING

import pytest
from tests.support.cli import InnerCli
from tests.support.old_release import OLDEST_MIXED, extract_old_program
from tests.support.orchestrator.drains import (
    DRAIN_RULES,
    NODE,
    add_protected_pod,
    apply,
    is_cordoned,
    pod,
    pods_on_node,
    role,
)
from tests.support.orchestrator.failover import leader_and_follower
from tests.support.orchestrator.migration_source import kubernetes_source
from tests.support.orchestrator.server import Orchestrator
from tests.support.users import logged_in

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path


@contextmanager
def blocked_drain(server: Orchestrator) -> Iterator[None]:
    """Run a block while a budget blocks a drain. Without the budget, the drain must succeed."""
    apply(server, role("drainer", DRAIN_RULES))
    with server.simulated_nodes(1):
        add_protected_pod(server)
        with logged_in(server, "drainer").start("drain", NODE, "--force", "-o", "json") as command:
            assert command.stderr is not None
            assert any("must wait" in line for line in command.stderr)
            yield
            assert (is_cordoned(server), "held" in pods_on_node(server)) == (True, True)
            server.kubectl("delete", "pdb", "held")
            output, errors = command.communicate(timeout=90)
        assert command.returncode == 0, errors
        assert json.loads(output)["evicted"] == ["default/free", "default/held"]
        assert pods_on_node(server) == []


def drain_phases(server: Orchestrator) -> list[tuple[str, int]]:
    listed = json.loads(server.kubectl("get", "--raw", "/decube/v1/operations"))["operations"]
    return [(drain["phase"], drain["attempts"]) for drain in listed]


def test_the_next_leader_continues_a_drain(tmp_path: Path) -> None:
    with leader_and_follower(tmp_path) as (leader, follower):
        with blocked_drain(follower):
            leader.kill()
        assert drain_phases(follower) == [("Succeeded", 2)]


@pytest.mark.slow
def test_a_drain_and_its_command_outlast_the_restart_of_the_only_server(tmp_path: Path) -> None:
    with Orchestrator(tmp_path) as server:
        server.ensure_started()
        with blocked_drain(server):
            server.kill()
            server.ensure_started()
        assert drain_phases(server) == [("Succeeded", 2)]


@pytest.mark.slow
def test_the_command_drains_while_a_server_is_too_old_for_it(tmp_path: Path) -> None:
    """A leader of 0.7.0 would never start a stored drain."""
    (release := tmp_path / "release").mkdir()
    with leader_and_follower(tmp_path, extract_old_program(release, OLDEST_MIXED)) as (old, new):
        with blocked_drain(new):
            assert drain_phases(new) == []
        apply(new, {"apiVersion": "v1", "kind": "Node", "metadata": {"name": "bare"}})
        apply(new, pod("late", "bare"))
        ask_old = InnerCli({}, reason="it uses a kubeconfig")
        options = ("--force", "--grace-period=0", f"--kubeconfig={old.kubeconfig}")
        assert "pod default/late evicted" in ask_old.succeed("drain", "bare", *options)


@pytest.mark.slow
def test_the_command_drains_a_node_of_another_kubernetes(tmp_path: Path) -> None:
    with kubernetes_source(tmp_path) as cluster:
        cluster.kubectl("create serviceaccount ann")
        node = {"apiVersion": "v1", "kind": "Node", "metadata": {"name": NODE}}
        alone = pod("alone")
        alone["spec"]["serviceAccountName"] = "ann"
        for obj in (node, role("drainer", DRAIN_RULES), alone):
            cluster.kubectl("create -f -", given=json.dumps(obj))
        cluster.kubectl(
            "create clusterrolebinding ann --clusterrole=drainer", "--serviceaccount=default:ann"
        )
        kubeconfig = cluster.kubeconfig_of_account("default", "ann", "old")

        ann = InnerCli({}, reason="the cluster is not DeCube's")
        drain = ("drain", NODE, f"--kubeconfig={kubeconfig}")
        assert "--force for default/alone" in ann(*drain).stderr
        assert "pod default/alone evicted" in ann.succeed(*drain, "--force", "--grace-period=0")
        assert "SchedulingDisabled" in cluster.kubectl("get nodes")
        ann.succeed(*drain, "--undo")
        assert "SchedulingDisabled" not in cluster.kubectl("get nodes")
