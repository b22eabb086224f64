"""A node of a9347073 keeps its settings and data through an upgrade, without manual steps."""

from __future__ import annotations

import json
import shutil
import time
from typing import TYPE_CHECKING

import pytest
from tests.support.node import DECUBE, QuickEtcd
from tests.support.nodes.agent import Agent, Cluster
from tests.support.nodes.containerd import IMAGE, private_containerd
from tests.support.old_release import COMMIT, extract_old_program
from tests.support.waiting import wait_until

from decube.kube.kinds import NODES, PERSISTENT_VOLUME_CLAIMS

if TYPE_CHECKING:
    from collections.abc import Iterator

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900)]
LICENCE = "example.com/licence"


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """Return a server and a node that the old release has set up, after their upgrade."""
    directory = tmp_path_factory.mktemp("cluster")
    old = extract_old_program(tmp_path_factory.mktemp(COMMIT))
    with (
        private_containerd() as containerd,
        containerd.network.entered(),
        QuickEtcd(directory) as etcd,
        Cluster(
            directory, DECUBE_STORE_BACKEND="etcd", DECUBE_STORE_ENDPOINTS=etcd.etcd_address
        ) as server,
    ):
        etcd.ensure_started()
        containerd.set_network(has_pods=False)
        server.command[0] = str(old)
        server.ensure_started()
        agent = Agent(server, containerd, "one", "127.0.0.1")
        agent.program = old
        agent.start()
        try:
            use_old_release(server, agent)
            server.stop()
            server.command[0], agent.program = str(DECUBE), DECUBE
            server.ensure_started()
            agent.start()
            yield server
        finally:
            agent.stop()


def use_old_release(server: Cluster, agent: Agent) -> None:
    """Leave a running pod, a volume that is lost, and one that the stopped agent has not seen."""
    patch_status(server, {"allocatable": {LICENCE: "2"}})
    storage = agent.directory / "data" / "storage"
    start_pod_with_claim(server, "running")
    lost = start_pod_with_claim(server, "lost")
    server.wait_for_ready_pods("running", "lost")
    server.delete_pods("lost")
    agent.stop()
    shutil.rmtree(storage / lost)
    wait_until(lambda: time.time_ns() > storage.stat().st_mtime_ns + 10**9, "a second has passed")
    start_pod_with_claim(server, "unused")


def patch_status(server: Cluster, status: object) -> None:
    patch = json.dumps({"status": status})
    server.kubectl("patch", "node", "one", "--subresource=status", "--type=merge", "-p", patch)


def start_pod_with_claim(server: Cluster, name: str) -> str:
    """Create a pod and its claim, and return the name of their volume."""
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}}
    claim = {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": name}}
    if name not in server.kubectl("get", "pvc", "-o", "name"):
        server.objects.apply({**claim, "spec": spec})
    mount = {"name": "data", "mountPath": "/data"}
    server.run_pod(
        name,
        containers=[{"name": "main", "image": IMAGE, "volumeMounts": [mount]}],
        terminationGracePeriodSeconds=1,
        volumes=[{"name": "data", "persistentVolumeClaim": {"claimName": name}}],
    )

    def volume_name() -> str:
        return server.objects.get(PERSISTENT_VOLUME_CLAIMS, name)["spec"].get("volumeName", "")

    wait_until(volume_name, "the claim is bound")
    return volume_name()


def test_a_volume_that_never_had_a_directory_gets_one(cluster: Cluster) -> None:
    """Its pod waited for `decube volumes recreate`."""
    cluster.wait_for_ready_pods("unused")
    cluster.wait_for_event("unused", "had no directory, and starts empty")


def test_a_volume_that_was_lost_before_the_upgrade_stays_missing(cluster: Cluster) -> None:
    volume = start_pod_with_claim(cluster, "lost")
    cluster.wait_for_event("lost", f"decube volumes recreate {volume}")


def test_pods_keep_their_mtu(cluster: Cluster) -> None:
    """They got 1450, also on a node without any tunnel."""
    cluster.run_pod("new")
    cluster.wait_for_ready_pods("new")
    for pod in ("running", "new"):
        assert "mtu 1500" in cluster.kubectl("exec", pod, "--", "ip", "link", "show", "eth0")


def test_an_extended_resource_is_copied_to_the_capacity_once(cluster: Cluster) -> None:
    """The agent removed it from `allocatable`, and its pods stayed pending."""
    resources = {"limits": {LICENCE: "1"}}
    cluster.run_pod("user", containers=[{"name": "main", "image": IMAGE, "resources": resources}])
    cluster.wait_for_ready_pods("user")
    assert cluster.objects.get(NODES, "one")["status"]["capacity"][LICENCE] == "2"
    patch_status(cluster, {"capacity": {LICENCE: None}})
    wait_until(
        lambda: LICENCE not in cluster.objects.get(NODES, "one")["status"]["allocatable"],
        "the resource is removed",
    )
