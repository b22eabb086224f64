"""A machine that lost its power continues with its pods and their data."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.support.nodes.machines import cluster_of_machines, cut_power, restore_power
from tests.support.orchestrator.stateful_set import keep_data_of_two_pods
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from pathlib import Path


@pytest.mark.slow  # machines of their own
def test_a_stateful_set_keeps_its_data_when_its_node_restarts(tmp_path: Path) -> None:
    with cluster_of_machines(tmp_path, ("one",)) as cluster:
        keep_data_of_two_pods(cluster)
        (agent,) = cluster.agents
        cut_power(agent)
        restore_power(agent)
        read = ("exec", "db-0", "--", "cat", "/data/starts")
        wait_until(
            lambda: "Running" in cluster.kubectl("get", "pod", "db-0", "--no-headers"), "it runs"
        )
        cluster.kubectl("wait", "--for=condition=Ready", "pod/db-0", "--timeout=60s")

        def starts() -> int:
            (container,) = cluster.pod("db-0")["status"]["containerStatuses"]
            return int(container["restartCount"])

        wait_until(starts, "the container has started again")
        cluster.kubectl("wait", "--for=condition=Ready", "pod/db-0", "--timeout=60s")
        assert len(cluster.kubectl(*read).split()) == 3
