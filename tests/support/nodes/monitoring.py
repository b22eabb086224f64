"""A pod with something to measure and to proxy to, and service accounts for scrapers."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

import httpx2
from tests.support.nodes.containerd import IMAGE
from tests.support.waiting import WAIT_S_MAX

from decube.kit.crypto.trust import client_context

if TYPE_CHECKING:
    from collections.abc import Mapping
    from pathlib import Path

    from tests.support.nodes.agent import Cluster

_SCRIPT = r"""
mkdir -p /tmp/www/cgi-bin; cd /tmp/www; echo '<a href="/next">next</a>' > index.html
cat > cgi-bin/chunks <<'END'
#!/bin/sh
printf 'Content-Type: text/plain\r\nTransfer-Encoding: chunked\r\n\r\n'
printf '%x\r\n%s\r\na;note\r\n in chunks\r\n0\r\n\r\n' ${#REQUEST_METHOD} $REQUEST_METHOD
END
chmod +x cgi-bin/chunks; echo started
nc -ll -p 8081 -e sh -c "printf 'HTTP/1.1 101 Switching\r\nUpgrade: echo\r\n\r\n'; cat" &
exec httpd -f -p 8080
"""


def run_monitored_pod(cluster: Cluster) -> None:
    """Run the pod `web`, with limits, a probe and a claim.

    Its port 8080 is a web server. Port 8081 switches protocols, and echoes all that it has got.
    """
    claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}}
    metadata = {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "data"}}
    cluster.objects.apply({**metadata, "spec": claim})
    container = {
        "name": "main",
        "image": IMAGE,
        "command": ["sh", "-c", _SCRIPT],
        "resources": {"limits": {"cpu": "500m", "memory": "64Mi"}},
        "readinessProbe": {"httpGet": {"port": 8080}, "periodSeconds": 1, "timeoutSeconds": 30},
        "volumeMounts": [{"name": "data", "mountPath": "/data"}],
    }
    cluster.run_pod(
        "web",
        initContainers=[{"name": "first", "image": IMAGE, "command": ["true"]}],
        containers=[container],
        volumes=[{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}],
        terminationGracePeriodSeconds=0,
    )
    cluster.wait_for_ready_pods("web")


def grant_to_account(cluster: Cluster, name: str, *rules: Mapping[str, object]) -> str:
    """Create a service account with a ClusterRole, and return a token of it."""
    metadata, rbac = {"metadata": {"name": name}}, {"apiVersion": "rbac.authorization.k8s.io/v1"}
    binding = {
        "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": name},
        "subjects": [{"kind": "ServiceAccount", "namespace": "default", "name": name}],
    }
    items = [
        {"apiVersion": "v1", "kind": "ServiceAccount", **metadata},
        {**rbac, "kind": "ClusterRole", **metadata, "rules": rules},
        {**rbac, "kind": "ClusterRoleBinding", **metadata, **binding},
    ]
    given = json.dumps({"apiVersion": "v1", "kind": "List", "items": items})
    cluster.kubectl("create", "--validate=false", "-f", "-", given=given)
    return cluster.kubectl("create", "token", name).strip()


def write_kubelet_ca(cluster: Cluster, directory: Path) -> Path:
    """Write the CA that verifies the port 10250 of nodes, and return its file."""
    file = directory / "kubelet-ca.crt"
    file.write_text(cluster.kubectl("get", "--raw", "/decube/v1/kubelet-authority"))
    return file


def client_of(cluster: Cluster, token: str, ca_file: Path | None = None) -> httpx2.Client:
    """Return a client of the API that trusts only one CA, by default the cluster's."""
    return httpx2.Client(
        base_url=f"https://{cluster.kubernetes_address}",
        verify=client_context(ca_file=ca_file or cluster.kubeconfig.with_name("ca.crt")),
        headers={"Authorization": f"Bearer {token}"},
        timeout=WAIT_S_MAX,
    )
