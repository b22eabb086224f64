"""A Service outlives lost nodes, cut networks and a killed server, and nothing stays behind."""

from __future__ import annotations

import subprocess
import time
import urllib.request
from random import Random  # noqa: TID251 - repeatable
from typing import TYPE_CHECKING, Final

import pytest
from tests.support.nodes.machines import (
    LEAVES_AT_ONCE,
    cluster_of_machines,
    create,
    cut_power,
    deployment,
    restore_power,
)
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from pathlib import Path

    from tests.support.nodes.agent import Agent, Cluster

ROUNDS: Final = 50
SEED: Final = 20
TIMEOUT_S: Final = 20
GOOD: Final = 30
"""This number of responses in a row shows that no lost pod is asked any more."""


def responds(url: str) -> bool:
    try:
        with urllib.request.urlopen(url, timeout=1):  # noqa: S310 - the Service
            return True
    except OSError:
        return False


def seconds_until_recovery(agent: Agent, url: str) -> float:
    """Return the seconds until all requests from a node get responses."""
    assert agent.machine is not None
    begun_s = time.monotonic()
    good, good_since_s = 0, begun_s
    with agent.machine.entered():
        while good < GOOD:
            asked_s = time.monotonic()
            assert asked_s < begun_s + 120, "the Service does not respond"
            good = good + 1 if responds(url) else 0
            if good <= 1:
                good_since_s = asked_s
    return good_since_s - begun_s


def all_nodes_are_ready(cluster: Cluster) -> bool:
    lines = cluster.kubectl("get", "nodes", "--no-headers").splitlines()
    return all(line.split()[1] == "Ready" for line in lines)


def addresses_in_use(agent: Agent) -> list[str]:
    """Return the addresses of pods that the network plugin has reserved."""
    files = (agent.directory / "data" / "addresses").glob("*/10.*")
    return [file.name for file in files]


@pytest.mark.slow  # 20 minutes
@pytest.mark.timeout(3600)
def test_a_service_outlives_faults(tmp_path: Path) -> None:
    """Prints how long clients waited after each fault."""
    chance = Random(SEED)  # noqa: S311 - not for secrets
    names, limit = ("one", "two", "three"), f"{TIMEOUT_S}s"
    with cluster_of_machines(tmp_path, names, DECUBE_ORCHESTRATOR_NODE_TIMEOUT=limit) as cluster:
        script = "mkdir /www; echo ok > /www/index.html; httpd -f -p 8080 -h /www"
        create(cluster, deployment("web", 6, script, tolerations=LEAVES_AT_ONCE))
        cluster.kubectl("expose", "deployment", "web", "--port=80", "--target-port=8080")
        address = cluster.kubectl("get", "service", "web", "-o", "jsonpath={.spec.clusterIP}")
        url = f"http://{address}/index.html"
        for _ in range(ROUNDS):
            kind = chance.choice(("node", "network", "server"))
            client, victim = chance.sample(cluster.agents, 2)
            assert victim.machine is not None
            if kind == "node":
                cut_power(victim)
            elif kind == "network":
                others = [peer.machine.address for peer in cluster.agents if peer.machine]
                assert cluster.network is not None
                victim.machine.cut_to([*others, cluster.network.address])
            else:
                cluster.kill()
                cluster.restart()
            waited_s = seconds_until_recovery(client, url)
            print(f"{kind}: {waited_s:.1f} s", flush=True)  # noqa: T201 - the evidence
            if kind == "node":
                restore_power(victim)
            elif kind == "network":
                victim.machine.heal()
            wait_until(lambda: all_nodes_are_ready(cluster), "all nodes are ready")
            # The pods are on all nodes again.
            cluster.kubectl("rollout", "restart", "deployment/web")
            cluster.kubectl("rollout", "status", "deployment/web", "--timeout=60s")
        cluster.kubectl("delete", "deployment,service", "web")
        for agent in cluster.agents:
            wait_until(lambda agent=agent: not agent.containerd.pods(), "no pod is left")
            wait_until(lambda agent=agent: not addresses_in_use(agent), "no address is left")
            assert agent.machine is not None
            with agent.machine.entered():
                wait_until(lambda: address not in rules(), "no rule is left")


def rules() -> str:
    """Return all firewall rules of this network."""
    return subprocess.run(
        ["nft", "list", "ruleset"], check=True, capture_output=True, text=True
    ).stdout
