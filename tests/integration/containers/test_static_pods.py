"""Pods of a directory run without the API, which has a mirror of each."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

import pytest
from tests.support.nodes.agent import Agent, Cluster
from tests.support.nodes.containerd import IMAGE, Containerd
from tests.support.waiting import wait_until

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
    ready = ("wait", "--for=condition=Ready", "pod/web-one", "--timeout=30s")
    wait_until(lambda: cluster.kubectl("get", "pods", "-o", "name"), "the pod has a mirror")
    cluster.kubectl(*ready)
    assert cluster.kubectl("logs", "web-one") == "first\n"
    (before,) = containerd.pods()
    uids = ("get", "pods", "-o", "jsonpath={.items[*].metadata.uid}")
    uid = cluster.kubectl(*uids)
    cluster.kubectl("delete", "pod", "web-one", "--wait=false")
    wait_until(lambda: cluster.kubectl(*uids) not in ("", uid), "it has another mirror")
    cluster.kubectl(*ready)
    assert containerd.pods() == [before]

    agent.stop()
    cluster.kill()
    write(agent, "other", "echo second")
    agent.begin()
    wait_until(lambda: len(containerd.pods()) == 2, "both run without a server")
    assert before in containerd.pods()
    cluster.ensure_started()
    wait_until(lambda: "other-one" in cluster.kubectl("get", "pods", "-o", "name"), "it has both")

    for file in agent.static_pods.iterdir():
        file.unlink()
    wait_until(lambda: not containerd.pods(), "nothing runs")
    wait_until(lambda: not cluster.kubectl("get", "pods", "-o", "name"), "the mirrors are gone")
