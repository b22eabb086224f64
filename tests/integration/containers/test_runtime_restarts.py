"""Pods outlive a restart of containerd, for example during its upgrade."""

from __future__ import annotations

from typing import TYPE_CHECKING

from tests.support.nodes.agent import cluster_of_one
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from pathlib import Path


def test_pods_continue_while_containerd_is_restarted(tmp_path: Path) -> None:
    with cluster_of_one(tmp_path) as cluster:
        cluster.run_pod("old", "sleep", "1000")
        cluster.kubectl("wait", "--for=condition=Ready", "pod/old", "--timeout=30s")
        (agent,) = cluster.agents
        agent.containerd.stop()
        cluster.run_pod("new", "sleep", "1000")
        not_ready = ("get", "nodes", "--no-headers")
        wait_until(lambda: "NotReady" in cluster.kubectl(*not_ready), "the node says so")
        agent.containerd.start()
        cluster.kubectl("wait", "--for=condition=Ready", "pod/new", "--timeout=60s")
        assert cluster.kubectl("exec", "old", "--", "echo", "inside") == "inside\n"
        (container,) = cluster.pod("old")["status"]["containerStatuses"]
        assert container["restartCount"] == 0
        cluster.kubectl("delete", "pod", "old", "new")
        wait_until(lambda: not agent.containerd.pods(), "nothing is left")
