"""Pods outlive a restart of containerd, for example during its upgrade."""

from __future__ import annotations

from typing import TYPE_CHECKING

from tests.support.nodes.agent import cluster_of_one, is_ready
from tests.support.waiting import wait_until

from decube.kube.kinds import NODES

if TYPE_CHECKING:
    from pathlib import Path


def test_pods_continue_while_containerd_is_restarted(tmp_path: Path) -> None:
    with cluster_of_one(tmp_path) as cluster:
        cluster.run_pod("old", "sleep", "1000")
        cluster.wait_for_ready_pods("old")
        (agent,) = cluster.agents
        agent.containerd.stop()
        cluster.run_pod("new", "sleep", "1000")
        node = cluster.objects.wait_for(
            NODES, "one", lambda node: not is_ready(node["status"]), "the node says so"
        )
        assert "the container runtime" in node["status"]["conditions"][-1]["message"]
        agent.containerd.start()
        cluster.wait_for_ready_pods("new")
        assert cluster.kubectl("exec", "old", "--", "echo", "inside") == "inside\n"
        (container,) = cluster.pod("old")["status"]["containerStatuses"]
        assert container["restartCount"] == 0
        cluster.delete_pods("old", "new")
        wait_until(lambda: not agent.containerd.pods(), "nothing is left")
