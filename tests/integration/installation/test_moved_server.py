"""A repeated `decube join` follows a server to its new address."""

from __future__ import annotations

import asyncio
import sysconfig
from pathlib import Path

import pytest
from tests.support.nodes.agent import Cluster

from decube.agent.bootstrap import join_cluster, set_kubeconfig_server_address
from decube.client.kubernetes.kubeconfig import read_cluster
from decube.installation import plan
from decube.installation.credentials import Invitation
from decube.installation.identity import Identity
from decube.installation.layout import Installation, Layout
from decube.kit.clock import SystemClock
from decube.kit.errors import Unauthenticated

OLD_ADDRESS = "127.0.0.2:21999"


def test_the_agent_and_the_executor_get_the_new_address(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Both kept the old one, and the command waited until its timeout."""
    monkeypatch.setattr(plan, "check_machine", lambda *_: ())  # It needs systemd.
    layout = Layout(tmp_path / "worker")
    layout.write_installation(
        Installation(
            name="worker",
            host="127.0.0.1",
            roles=("node", "executor"),
            command=str(Path(sysconfig.get_path("scripts"), "decube")),
            joined=OLD_ADDRESS,
            rest_urls=(f"https://{OLD_ADDRESS}",),
        )
    )
    with Cluster(tmp_path) as server:
        server.ensure_started()
        address, token = server.kubernetes_address, server.node_token()
        file = layout.agent_kubeconfig
        asyncio.run(join_cluster(address, token, "worker", file, SystemClock().now()))
        set_kubeconfig_server_address(OLD_ADDRESS, "worker", file)
        planned = plan.plan_join(layout, "node", Identity(), Invitation(address, token), print)
        assert planned.installation.rest_urls == (f"http://{server.rest_address}",)
        with pytest.raises(Unauthenticated):
            plan.plan_join(layout, "node", Identity(), Invitation(address, f"0{token}"), print)
        without_token = plan.plan_following(layout, address).installation
        assert (without_token.joined, without_token.rest_urls) == (
            address,
            ("https://127.0.0.1:21999",),
        )
    (step,) = (step for step in planned.steps if step.title.startswith("point the agent"))
    assert not step.is_done()
    step.apply()
    assert (step.is_done(), read_cluster(file)[0]) == (True, f"https://{address}")
