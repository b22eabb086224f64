"""The certificate of a node: it is renewed, and gives nothing of other nodes."""

from __future__ import annotations

import asyncio
import json
import select
import shutil
import socket
import urllib.request
from contextlib import ExitStack
from datetime import timedelta
from typing import TYPE_CHECKING, Any

import httpx2
import pytest
from tests.support.nodes.agent import Agent, Cluster
from tests.support.nodes.monitoring import client_of, grant_to_account, write_service_account_ca
from tests.support.waiting import WAIT_S_MAX, wait_until

from decube.agent.bootstrap import renew_node_client_certificate
from decube.agent.certificate_rotation import ClientCertificateManager
from decube.apiserver.identity.cluster import derive_cluster_ca
from decube.client.kubernetes.kubeconfig import (
    load_client_config,
    read_client_certificate,
    read_cluster,
)
from decube.client.kubernetes.kubeconfig_file import kubeconfig
from decube.kit.clock import ManualClock, SystemClock
from decube.kit.crypto.ca import LeafRequest, Validity, issue_certificate
from decube.kit.crypto.trust import client_context

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from tests.support.nodes.containerd import Containerd

Object = dict[str, Any]
BASE = "/api/v1/namespaces/default"


@pytest.fixture(scope="module")
def cluster(containerd: Containerd, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """Return a server with the agent `one`, and a pod on `two` that refers to everything."""
    with containerd.network.entered(), Cluster(tmp_path_factory.mktemp("cluster")) as running:
        running.ensure_started()
        agent = Agent(running, containerd, "one", "127.0.0.1")
        running.agents.append(agent)
        agent.start()
        claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}}
        items = [
            item("Node", "two"),
            *(item(kind, "theirs") for kind in ("Secret", "ConfigMap", "ServiceAccount")),
            item("PersistentVolumeClaim", "theirs", spec={**claim, "storageClassName": ""}),
        ]
        listed = {"apiVersion": "v1", "kind": "List", "items": items}
        running.kubectl("create", "-f", "-", given=json.dumps(listed))
        running.run_pod("theirs", nodeName="two", serviceAccountName="theirs", volumes=VOLUMES)
        running.run_pod("neighbour", nodeName="two")
        running.run_pod("own", nodeName="one", automountServiceAccountToken=True)
        yield running
        running.delete_pods("own")
        agent.stop()


VOLUMES = [
    {"name": "a", "secret": {"secretName": "theirs"}},
    {"name": "b", "configMap": {"name": "theirs"}},
    {"name": "c", "persistentVolumeClaim": {"claimName": "theirs"}},
]


def item(kind: str, name: str, **more: object) -> Object:
    return {"apiVersion": "v1", "kind": kind, "metadata": {"name": name}, **more}


def as_node(cluster: Cluster, *arguments: str, given: str = "", is_ok: bool = False) -> str:
    own = ("--kubeconfig", str(cluster.agents[0].kubeconfig))
    return cluster.kubectl(*arguments, *own, given=given, is_ok=is_ok)


def test_a_node_has_nothing_of_another_one(cluster: Cluster) -> None:
    status = '{"status": {"message": "a"}}'
    owner = {"apiVersion": "v1", "kind": "Node", "name": "two", "uid": "u"}
    lease = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases/two"
    kinds = ("secrets", "configmaps", "persistentvolumeclaims", "pods")
    for forbidden in (
        *(("get", "--raw", f"{BASE}/{kind}/theirs") for kind in kinds),
        ("get", "--raw", "/decube/v1/agents/two/tasks"),
        ("delete", "--raw", lease),
        ("delete", "--raw", f"{BASE}/pods/theirs"),
        ("patch", "node", "two", "--subresource=status", "-p", status),
        ("patch", "node", "one", "-p", json.dumps({"metadata": {"ownerReferences": [owner]}})),
    ):
        assert "orbidden" in as_node(cluster, *forbidden), forbidden
    own = cluster.pod("own")
    own["metadata"] = {"name": "own", "labels": {"app": "other"}}
    for name, pod in (("own", own), ("theirs", cluster.pod("theirs"))):
        put = ("replace", "--raw", f"{BASE}/pods/{name}/status", "-f", "-")
        assert "orbidden" in as_node(cluster, *put, given=json.dumps(pod)), name


def test_a_node_gets_tokens_only_for_its_pods(cluster: Cluster) -> None:
    """It got tokens that outlived its pods, and those of pods elsewhere with the same account."""
    token, bound = ("create", "token"), ("--bound-object-kind=Pod", "--bound-object-name")
    as_node(cluster, *token, "default", *bound, "own", is_ok=True)
    assert "bound to a pod on itself" in as_node(cluster, *token, "default")
    assert "bound to a pod on itself" in as_node(cluster, *token, "default", *bound, "neighbour")
    assert "orbidden" in as_node(cluster, *token, "theirs", *bound, "theirs")


def test_a_mirror_pod_refers_to_nothing(cluster: Cluster) -> None:
    """A node could read every Secret by naming it in such a pod."""
    uid = cluster.kubectl("get", "node", "one", "-o=jsonpath={.metadata.uid}")
    owner = {"apiVersion": "v1", "kind": "Node", "name": "one", "uid": uid, "controller": True}
    for volume in VOLUMES:
        spec = {"nodeName": "one", "containers": [{"name": "a", "image": "a"}], "volumes": [volume]}
        pod = item("Pod", "mirror", spec=spec)
        pod["metadata"]["annotations"] = {"kubernetes.io/config.mirror": "a"}
        pod["metadata"]["ownerReferences"] = [owner]
        create = ("create", "--raw", f"{BASE}/pods", "-f", "-")
        # As in Kubernetes, the plugin ServiceAccount rejects Secrets before NodeRestriction does.
        reason = "may not reference secrets" if "secret" in volume else "that reference"
        assert reason in as_node(cluster, *create, given=json.dumps(pod))


def test_a_certificate_is_renewed_before_its_end(cluster: Cluster, tmp_path: Path) -> None:
    file = tmp_path / "kubeconfig"
    shutil.copy(cluster.agents[0].kubeconfig, file)
    before = file.read_bytes()

    def is_renewed(days: int) -> bool:
        clock = ManualClock(SystemClock().now() + timedelta(days=days))

        return asyncio.run(
            ClientCertificateManager(
                load_client_config(file), file, clock, node="one"
            ).renew_if_due()
        )

    assert not is_renewed(0)
    assert is_renewed(10_000)
    assert file.read_bytes() != before
    cluster.kubectl("get", "pod", "own", "--kubeconfig", str(file))


@pytest.mark.usefixtures("cluster")
def test_a_certificate_from_a_wrong_clock_gives_way_to_the_previous(
    cluster: Cluster, tmp_path: Path
) -> None:
    """A renewal while the cluster's clock was ahead locked the node out after the correction."""
    file, now = tmp_path / "kubeconfig", SystemClock().now()
    shutil.copy(cluster.agents[0].kubeconfig, file)
    config, valid = load_client_config(file), read_client_certificate(file)
    asyncio.run(renew_node_client_certificate(config, "one", file))
    signer = derive_cluster_ca("another cluster's secret, long enough").signer()
    leaf = LeafRequest("system:node:one", (), server=False, client=True)
    future = issue_certificate(signer, leaf, Validity(now + timedelta(days=70), timedelta(days=90)))
    address = cluster.kubernetes_address
    file.write_bytes(kubeconfig(address, read_cluster(file)[1], future, user="one"))
    for days, expected in ((0, valid), (100, tuple(future))):
        clock = ManualClock(now + timedelta(days=days))
        manager = ClientCertificateManager(config, file, clock, node="one")
        manager.fall_back_to_previous_certificate()
        assert read_client_certificate(file) == expected


@pytest.mark.usefixtures("cluster")
def test_an_agent_reports_its_health() -> None:
    def get(path: str) -> Any:  # noqa: ANN401 - JSON
        with urllib.request.urlopen(f"http://127.0.0.1:10250{path}", timeout=10) as response:
            return json.load(response)

    assert get("/healthz") == {"status": "ok"}
    assert get("/status").items() >= {"node": "one", "capacity": 110}.items()


def test_the_kubelet_port_serves_only_what_a_client_may_read(
    cluster: Cluster, tmp_path: Path
) -> None:
    kubelet = "https://127.0.0.1:10250"
    tls = client_context(ca_file=write_service_account_ca(cluster, tmp_path))
    tls.check_hostname = False  # The certificate has no loopback address.
    rule = {"apiGroups": [""], "resources": ["nodes/metrics", "nodes/healthz"], "verbs": ["get"]}
    token = grant_to_account(cluster, "scraper", rule)
    with client_of(cluster, token, tls) as scraper:
        wait_until(lambda: scraper.get(f"{kubelet}/healthz").text == "ok", "the role applies")
        assert "node_cpu_usage_seconds_total" in scraper.get(f"{kubelet}/metrics/resource").text
        for path in ("/pods", "/stats/summary", "/logs/", "/configz", "/other"):
            assert scraper.get(kubelet + path).status_code == 403
        assert scraper.get("http://127.0.0.1:10250/pods").status_code == 404
        for authorization in ("", "Bearer wrong"):
            headers = {"Authorization": authorization}
            assert scraper.get(f"{kubelet}/healthz", headers=headers).status_code == 401
    with client_of(cluster, token) as of_api:
        assert of_api.get("/api/v1/nodes/one/proxy/metrics").status_code == 403
        with pytest.raises(httpx2.ConnectError, match="unable to get local issuer"):
            of_api.get(f"{kubelet}/healthz")
    options = (f"--server={kubelet}", "--insecure-skip-tls-verify", "get", "--raw", "/pods")
    assert "PodList" in cluster.kubectl(*options), "kubectl has a client certificate"


def test_one_address_cannot_take_all_connections_of_the_kubelet_port(cluster: Cluster) -> None:
    with ExitStack() as stack:
        idle = [
            stack.enter_context(
                socket.create_connection(("127.0.0.1", 10250), 10, ("127.0.0.2", 0))
            )
            for _ in range(33)
        ]
        for connection in idle:
            connection.sendall(b"\x16")  # the start of a handshake
        closed, _, _ = select.select(idle, [], [], WAIT_S_MAX)
        assert len(closed) == 1
        options = ("--server=https://127.0.0.1:10250", "--insecure-skip-tls-verify")
        assert cluster.kubectl(*options, "get", "--raw", "/healthz") == "ok"
