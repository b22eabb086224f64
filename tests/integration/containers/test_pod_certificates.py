"""Pods get certificates from signers, and nodes only those of their own pods."""

from __future__ import annotations

import asyncio
import json
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.nodes.agent import Cluster, cluster_of_one
from tests.support.nodes.containerd import IMAGE
from tests.support.orchestrator.pod_signer import decided_status, issued_status
from tests.support.waiting import wait_until

from decube.agent.events import NodeEventRecorder
from decube.agent.volumes.pod_certificates import PodCertificateManager
from decube.client.kubernetes.client import KubernetesClient
from decube.client.kubernetes.kubeconfig import load_client_config
from decube.kit.clock import ManualClock, SystemClock
from decube.kit.tasks import cancel_and_wait
from decube.kube.kinds import POD_CERTIFICATE_REQUESTS

if TYPE_CHECKING:
    from collections.abc import Iterator

pytestmark = pytest.mark.slow
Object = dict[str, Any]
SOURCE = {
    "signerName": "example.com/pods",
    "keyType": "ECDSAP256",
    "keyPath": "key",
    "certificateChainPath": "chain",
}


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with cluster_of_one(tmp_path_factory.mktemp("cluster")) as running:
        yield running


def run_pod(cluster: Cluster, name: str) -> None:
    main = {"name": "main", "image": IMAGE, "volumeMounts": [{"name": "tls", "mountPath": "/tls"}]}
    volume = {"name": "tls", "projected": {"sources": [{"podCertificate": SOURCE}]}}
    cluster.run_pod(name, containers=[main], volumes=[volume], securityContext={"runAsUser": 1001})


def pending_request(cluster: Cluster) -> Object:
    def pending() -> list[Object]:
        requests = cluster.objects.list(POD_CERTIFICATE_REQUESTS).values()
        return [request for request in requests if not request["status"]]

    wait_until(pending, "the node asks for a certificate")
    return pending()[0]


def decide(
    cluster: Cluster, request: Object, status: Object, *more: str, is_ok: bool = True
) -> str:
    name, patch = request["metadata"]["name"], json.dumps({"status": status})
    command = ("patch", "podcertificaterequest", name, "--subresource=status", "--type=merge")
    return cluster.kubectl(*command, "-p", patch, *more, is_ok=is_ok)


def issue(cluster: Cluster) -> str:
    request = pending_request(cluster)
    status = issued_status(request)
    decide(cluster, request, status)
    return str(status["certificateChain"])


def test_a_pod_keeps_its_certificate_until_a_restarted_agent_has_another(cluster: Cluster) -> None:
    def read(command: str = "cat /tls/chain") -> str:
        return cluster.kubectl("exec", "web", "--", "sh", "-c", command)

    run_pod(cluster, "web")
    first = issue(cluster)
    cluster.wait_for_ready_pods("web")
    assert (
        read("stat -L -c '%a %u' /tls/key; head -1 /tls/key")
        == "600 1001\n-----BEGIN PRIVATE KEY-----\n"
    )
    cluster.agents[0].kill()
    cluster.agents[0].start()
    pending_request(cluster)
    assert read() == first
    second = issue(cluster)
    wait_until(lambda: read() == second, "the pod has the new certificate")
    assert cluster.pod("web")["status"]["containerStatuses"][0]["restartCount"] == 0
    cluster.delete_pods("web")


def test_a_certificate_is_refreshed_with_a_new_key(cluster: Cluster) -> None:
    run_pod(cluster, "fresh")
    issue(cluster)
    pod, config = cluster.pod("fresh"), load_client_config(cluster.agents[0].kubeconfig)

    async def keys() -> list[bytes]:
        api, clock, found = KubernetesClient(config), ManualClock(SystemClock().now()), []
        issuer = PodCertificateManager(
            pod, SOURCE, api, NodeEventRecorder(api, clock, "one"), clock
        )
        is_issued = asyncio.Event()
        task = asyncio.create_task(issuer.run(is_issued.set))
        for passed_s in (0, 2200):
            await clock.advance(passed_s)
            await asyncio.to_thread(issue, cluster)
            await is_issued.wait()
            is_issued.clear()
            found.append(issuer.credential_files(Path())["key"])
        await cancel_and_wait(task)
        api.close()
        return found

    assert len(set(asyncio.run(keys()))) == 2
    cluster.delete_pods("fresh")


def test_only_the_signer_decides_and_only_the_node_of_a_pod_asks(cluster: Cluster) -> None:
    run_pod(cluster, "denied")
    request = pending_request(cluster)
    as_node = ("--kubeconfig", str(cluster.agents[0].kubeconfig))
    for field, value, expected in (
        ("signerName", "example.com/other", "does not mount"),
        ("podUID", "other", "does not have the UID"),
        ("nodeName", "two", "is not running on"),
        ("serviceAccountName", "other", "does not have the service account"),
    ):
        body = {"metadata": {"name": "other"}, "spec": request["spec"] | {field: value}}
        create = ("create", "--raw", POD_CERTIFICATE_REQUESTS.path("default"), "-f", "-")
        assert expected in cluster.kubectl(*create, *as_node, given=json.dumps(body), is_ok=False)
    assert "orbidden" in cluster.kubectl("get", "podcertificaterequests", *as_node, is_ok=False)
    resources = "--resource=podcertificaterequests,podcertificaterequests/status"
    cluster.kubectl("create", "role", "writer", "--verb=get,patch", resources)
    cluster.kubectl("create", "rolebinding", "writer", "--role=writer", "--user=ann")
    denied = decided_status("Denied")
    assert 'not permitted to "sign"' in decide(cluster, request, denied, "--as=ann", is_ok=False)
    decide(cluster, request, denied)
    cluster.wait_for_event("denied", "FailedMount: .*PodCertificateRequest was denied")
    cluster.delete_pods("denied")
