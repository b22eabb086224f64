"""A pod that lists leave out, because its row is damaged, is not a deleted pod."""

from __future__ import annotations

from typing import TYPE_CHECKING

from tests.support.cli import Cli
from tests.support.node import EtcdProcess
from tests.support.nodes.agent import Agent, Cluster
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from pathlib import Path

    from tests.support.nodes.containerd import Containerd


def test_an_unreadable_pod_runs_until_it_is_deleted(containerd: Containerd, tmp_path: Path) -> None:
    """After a restart of the server, its agent removed it with the files of its volumes."""
    (tmp_path / "etcd").mkdir()
    (tmp_path / "secret").write_text("s" * 40)
    with (
        containerd.network.entered(),
        EtcdProcess(tmp_path / "etcd") as etcd,
        Cluster(
            tmp_path,
            DECUBE_STORE_BACKEND="etcd",
            DECUBE_STORE_ENDPOINTS=etcd.etcd_address,
            DECUBE_ORCHESTRATOR_SECRET_KEY_FILE=str(tmp_path / "secret"),
        ) as cluster,
    ):
        etcd.ensure_started()
        cluster.ensure_started()
        agent = Agent(cluster, containerd, "one", "127.0.0.1")
        cluster.agents.append(agent)
        agent.start()
        for name in ("damaged", "deleted"):
            cluster.run_pod(name, nodeName="one")
        cluster.wait_for_ready_pods("damaged", "deleted")
        agent.stop()
        cluster.kubectl("delete", "pod", "deleted", "--force")
        row = ("/decube/pods/default/damaged", "not JSON")
        cli = Cli(reason="it damages a row in etcd, past the server")
        cli.succeed("kv", "put", *row, "--endpoints", etcd.etcd_address)
        cluster.stop()
        cluster.ensure_started()

        agent.start()
        wait_until(lambda: len(containerd.pods()) < 2, "the deleted pod is removed")
        cluster.run_pod("later", nodeName="one")
        cluster.wait_for_ready_pods("later")
        assert len(containerd.pods()) == 2

        cluster.kubectl("delete", "pod", "damaged", "later", "--timeout=50s")
        wait_until(lambda: not containerd.pods(), "both pods are removed")
        agent.stop()
