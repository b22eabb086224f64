"""An agent whose package is replaced while it runs."""

from __future__ import annotations

from typing import TYPE_CHECKING

from tests.support.nodes.agent import cluster_of_one
from tests.support.package_copy import PackageCopy

from decube.kube.conditions import is_condition_true
from decube.kube.kinds import NODES

if TYPE_CHECKING:
    from pathlib import Path

    import pytest


def test_its_node_is_degraded_until_it_restarts(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    package = PackageCopy(tmp_path / "site")
    with cluster_of_one(tmp_path) as cluster:

        def wait_for_condition(*, is_degraded: bool) -> None:
            cluster.objects.wait_for(
                NODES,
                "one",
                lambda node: (
                    is_condition_true(node["status"]["conditions"], "AgentDegraded") is is_degraded
                ),
                f"AgentDegraded is {is_degraded}",
            )

        (agent,) = cluster.agents
        agent.stop()
        with monkeypatch.context() as patch:
            patch.setenv("PYTHONPATH", package.environment["PYTHONPATH"])
            agent.start()
        package.replace()
        wait_for_condition(is_degraded=True)
        agent.stop()
        agent.start()
        wait_for_condition(is_degraded=False)
