"""A pod with something to measure and to proxy to, and service accounts for scrapers."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

import httpx2
from tests.support.nodes.containerd import IMAGE
from tests.support.waiting import WAIT_S_MAX

from decube.kit.crypto.trust import client_context

if TYPE_CHECKING:
    import ssl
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
cat > cgi-bin/truncated <<'END'
#!/bin/sh
printf 'Content-Type: text/plain\r\n%s\r\n\r\n4\r\nhalf\r\n' "$(echo $QUERY_STRING | tr = :)"
END
chmod +x cgi-bin/*; echo started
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


def write_service_account_ca(cluster: Cluster, directory: Path) -> Path:
    """Write the `ca.crt` that pods get, and return its file."""
    file = directory / "service-account-ca.crt"
    config_map = cluster.kubectl("get", "configmap", "kube-root-ca.crt", "-o", "json")
    file.write_text(json.loads(config_map)["data"]["ca.crt"])
    return file


def client_of(cluster: Cluster, token: str, tls: ssl.SSLContext | None = None) -> httpx2.Client:
    """Return a client of the API, which by default trusts only the cluster's CA."""
    return httpx2.Client(
        base_url=f"https://{cluster.kubernetes_address}",
        verify=tls or client_context(ca_file=cluster.kubeconfig.with_name("ca.crt")),
        headers={"Authorization": f"Bearer {token}"},
        timeout=WAIT_S_MAX,
    )
