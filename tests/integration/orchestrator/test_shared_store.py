"""Servers that share an etcd: one of them runs the controllers, and another one takes over."""

from __future__ import annotations

import json
import signal
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from itertools import count
from typing import TYPE_CHECKING

import pytest
from tests.support.node import EtcdProcess
from tests.support.orchestrator.server import Orchestrator
from tests.support.orchestrator.teams import Teams
from tests.support.waiting import wait_until

from decube.kube.kinds import CONFIG_MAPS, NAMESPACES

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path


@pytest.fixture
def servers(tmp_path: Path) -> Iterator[list[Orchestrator]]:
    secret = tmp_path / "secret"
    secret.write_text("s" * 40)
    with ExitStack() as stack:
        etcd = stack.enter_context(EtcdProcess(tmp_path))
        etcd.ensure_started()
        opened = []
        for name in ("a", "b"):
            directory = tmp_path / name
            directory.mkdir()
            settings = {
                "DECUBE_STORE_BACKEND": "etcd",
                "DECUBE_STORE_ENDPOINTS": etcd.etcd_address,
                "DECUBE_STORE_LEADER_TTL": "3s",
                "DECUBE_ORCHESTRATOR_SECRET_KEY_FILE": str(secret),
            }
            server = stack.enter_context(Orchestrator(directory, **settings))
            server.ensure_started()
            opened.append(server)
        yield opened


def test_a_paused_leader_makes_no_extra_pods(servers: list[Orchestrator]) -> None:
    """What it planned before the pause is rejected by the store."""
    first, second = servers
    with second.simulated_nodes(2):
        second.kubectl("create", "deployment", "web", "--image=a", "--replicas=40")
        first.running.send_signal(signal.SIGSTOP)
        second.kubectl("rollout", "status", "deployment/web", "--timeout=55s")
        second.kubectl("scale", "deployment/web", "--replicas=30")
        first.running.send_signal(signal.SIGCONT)
        first.kubectl("rollout", "status", "deployment/web", "--timeout=55s")

        def running() -> int:
            found = json.loads(first.kubectl("get", "pods", "-l", "app=web", "-o", "json"))
            return len(found["items"])

        wait_until(lambda: running() == 30, "30 pods")
        first.kubectl("scale", "deployment/web", "--replicas=31")
        wait_until(lambda: running() == 31, "31 pods")


def test_a_renewal_reaches_the_leader_without_being_stored(servers: list[Orchestrator]) -> None:
    leader, follower = servers
    times = (f"2026-01-01T00:00:00.{number:06}Z" for number in count())
    state = (
        "-n",
        "kube-node-lease",
        "-o",
        "jsonpath={.metadata.resourceVersion} {.spec.renewTime}",
    )
    write = (*state, "--field-manager=kubelet")
    lease = {
        "apiVersion": "coordination.k8s.io/v1",
        "kind": "Lease",
        "metadata": {"name": "n1"},
        "spec": {"renewTime": next(times)},
    }
    version, time = follower.kubectl("create", "-f", "-", *write, given=json.dumps(lease)).split()
    stored_times = {version: time}

    def leader_shows_an_unstored_time() -> bool:
        """Renew again, because renewals are stored until the servers have found each other."""
        patch = json.dumps({"spec": {"renewTime": next(times)}})
        version, time = follower.kubectl("patch", "lease/n1", "-p", patch, *write).split()
        stored_times.setdefault(version, time)
        version, time = leader.kubectl("get", "lease/n1", *state).split()
        return time != stored_times[version]

    wait_until(leader_shows_an_unstored_time, "the leader shows a forwarded renewal")


def test_the_rules_and_the_quota_of_a_team_hold_on_all_servers(servers: list[Orchestrator]) -> None:
    leader, follower = servers
    member = Teams(follower).add("shop", "--object-bytes", "1Mi")
    members = [member, member._replace(server=leader)]
    wait_until(lambda: "items" in members[1].get(CONFIG_MAPS), "the leader knows the member")

    def create(index: int) -> int:
        return members[index % 2].create(CONFIG_MAPS, data={"padding": "x" * 100_000}).status

    with ThreadPoolExecutor(6) as threads:
        assert sorted(threads.map(create, range(14))) == [201] * 10 + [403] * 4
    role = {
        "apiVersion": "rbac.authorization.k8s.io/v1",
        "kind": "Role",
        "metadata": {"name": "a", "namespace": "shop", "annotations": {"a": "x" * 100_000}},
    }
    for user in members:
        assert user.create_pod(priorityClassName="system-node-critical").is_denied("the team")
        assert user.send_to_rest_port("PUT", "/access/roles/a?namespace=shop", role).is_denied(
            "quota"
        )
        assert user.send_to_rest_port(
            "PUT", "/access/namespaces/shop/grants?role=view&user=a"
        ).is_ok


def test_one_team_gets_a_host_that_many_claim_on_all_servers(servers: list[Orchestrator]) -> None:
    root = Teams(servers[0]).root
    roots = [root, root._replace(server=servers[1])]
    wait_until(lambda: "items" in roots[1].get(NAMESPACES), "the follower knows the user")
    team = {"labels": {"decube.io/team": ""}, "annotations": {"team.decube.io/hosts": "a.example"}}

    def claim(index: int) -> int:
        return roots[index % 2].create(NAMESPACES, metadata=team).status

    with ThreadPoolExecutor(6) as threads:
        assert sorted(threads.map(claim, range(6))) == [201] + [403] * 5
    assert roots[1].within("default").create_ingress("a.example").is_denied("of a team")
    assert roots[1].within("default").create_ingress("b.example").is_ok
