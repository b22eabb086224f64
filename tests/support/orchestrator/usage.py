"""A server to which the test reports usage and deleted pods, as agents would."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING, Any

import httpx2
from tests.support.orchestrator.server import Orchestrator

from decube.client.kubernetes.kubeconfig import load_client_config

if TYPE_CHECKING:
    from collections.abc import Mapping

MANIFESTS = """
{apiVersion: v1, kind: Namespace, metadata: {name: shop}}
---
{apiVersion: v1, kind: Node, metadata: {name: one}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web, namespace: shop}
spec:
  replicas: 0
  selector: {matchLabels: {app: web}}
  template: {metadata: {labels: {app: web}}, spec: {containers: [{name: a, image: a}]}}
"""


class MonitoredServer(Orchestrator):
    """Has the Deployment `web` in the namespace `shop`, and the node `one`, after `populate`."""

    def populate(self) -> None:
        """Create the objects."""
        self.kubectl("apply", "--validate=false", "-f", "-", given=MANIFESTS)

    def monitoring(self, path: str, body: object = None, *user: str) -> httpx2.Response:
        """Get or post below `/decube/v1/monitoring`, optionally as a user with groups."""
        config = load_client_config(self.kubeconfig)
        headers = [("Authorization", f"Bearer {config.token}")] if config.token else []
        headers += zip(("Impersonate-User", "Impersonate-Group"), user, strict=False)
        return httpx2.request(
            "GET" if body is None else "POST",
            f"https://{self.kubernetes_address}/decube/v1/monitoring/{path}",
            json=body,
            headers=headers,
            verify=config.destination.context or True,
            timeout=30,
        )


def sample(minutes_ago: int, usage: Mapping[str, float], **pod: object) -> dict[str, Any]:
    """Return a sample in which the node `one` and a pod of `web` have the same usage."""
    own = {"namespace": "shop", "workload": "Deployment/web", "created_s": time.time_ns() / 1e9}
    minute = time.time_ns() // (60 * 10**9) - minutes_ago
    return {"node": "one", "minute": minute, "usage": usage, "pods": [own | {"usage": usage} | pod]}


def crashed_pod(name: str, *lines: str) -> dict[str, Any]:
    """Return the report of a pod of `web`."""
    now_s = time.time_ns() / 1e9
    pod = {
        "namespace": "shop",
        "name": name,
        "uid": name,
        "node": "one",
        "workload": "Deployment/web",
        "created_s": now_s,
        "deleted_s": now_s,
        "failure": "a exited with 1",
        "containers": [{"name": "a", "restart_count": 2, "exit_code": 1}],
    }
    return {"pod": pod, "logs": [[["2026-01-01T00:00:00Z", line] for line in lines]]}
