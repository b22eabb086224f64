"""Pods of a directory run without the API, which has a mirror of each."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

import pytest
from tests.support.nodes.agent import Agent, Cluster
from tests.support.nodes.containerd import IMAGE, Containerd
from tests.support.waiting import wait_until

from decube.kube.kinds import PODS

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path


@pytest.fixture
def cluster(containerd: Containerd, tmp_path: Path) -> Iterator[Cluster]:
    with containerd.network.entered(), Cluster(tmp_path) as running:
        running.ensure_started()
        yield running


@pytest.fixture
def agent(cluster: Cluster, containerd: Containerd) -> Iterator[Agent]:
    running = Agent(cluster, containerd, "one", "127.0.0.1")
    running.start()
    yield running
    running.stop()


def write(agent: Agent, name: str, script: str) -> None:
    """Write the file of a pod."""
    container = {"name": "main", "image": IMAGE, "command": ["sh", "-c", f"{script}; sleep 1000"]}
    spec = {"containers": [container], "terminationGracePeriodSeconds": 1}
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec}
    (agent.static_pods / f"{name}.yaml").write_text(json.dumps(pod))


def test_static_pods(cluster: Cluster, agent: Agent, containerd: Containerd) -> None:
    write(agent, "web", "echo first")
    cluster.wait_for_ready_pods("web-one")
    wait_until(lambda: cluster.logs("web-one") == "first\n", "the container has written")
    (before,) = containerd.pods()
    uid = cluster.pod("web-one")["metadata"]["uid"]
    cluster.kubectl("delete", "pod", "web-one", "--wait=false")
    cluster.objects.wait_for(
        PODS, "web-one", lambda pod: pod["metadata"]["uid"] != uid, "it has another mirror"
    )
    cluster.wait_for_ready_pods("web-one")
    assert containerd.pods() == [before]

    agent.stop()
    cluster.kill()
    write(agent, "other", "echo second")
    agent.begin()
    wait_until(lambda: len(containerd.pods()) == 2, "both run without a server")
    assert before in containerd.pods()
    cluster.ensure_started()
    cluster.objects.wait_for(PODS, "other-one", bool, "it has both")

    for file in agent.static_pods.iterdir():
        file.unlink()
    wait_until(lambda: not containerd.pods(), "nothing runs")
    cluster.objects.wait_for_all(PODS, lambda pods: not pods, "the mirrors are gone")
