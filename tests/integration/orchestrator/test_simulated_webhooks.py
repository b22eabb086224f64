"""Webhooks whose pods are simulated, in a network without a way out."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

from tests.support.network.loopback_only import LoopbackOnly
from tests.support.orchestrator.server import Orchestrator

if TYPE_CHECKING:
    from pathlib import Path


def test_simulated_pods_get_no_reviews(tmp_path: Path) -> None:
    """The server connected to the invented address of the pod, which a real machine can have."""
    client = {"service": {"namespace": "default", "name": "hook"}, "caBundle": ""}
    rule = {
        "apiGroups": [""],
        "apiVersions": ["v1"],
        "operations": ["CREATE"],
        "resources": ["configmaps"],
    }
    hook = {
        "name": "hook.example.com",
        "clientConfig": client,
        "rules": [rule],
        "sideEffects": "None",
        "admissionReviewVersions": ["v1"],
        "timeoutSeconds": 2,
    }
    configuration = {
        "apiVersion": "admissionregistration.k8s.io/v1",
        "kind": "ValidatingWebhookConfiguration",
        "metadata": {"name": "hook"},
        "webhooks": [hook],
    }
    network = LoopbackOnly()
    with network.entered(), Orchestrator(tmp_path) as server:
        server.ensure_started()
        with server.simulated_nodes(1):
            server.kubectl("run", "hook", "--image=a", "--port=8443")
            server.kubectl("wait", "--for=condition=ready", "pod/hook", "--timeout=50s")
            server.kubectl("expose", "pod", "hook", "--port=443", "--target-port=8443")
            ready = "--for=jsonpath={.endpoints[0].conditions.ready}=true"
            label = "--selector=kubernetes.io/service-name=hook"
            server.kubectl("wait", ready, "endpointslices", label, "--timeout=50s")
            server.kubectl("create", "-f", "-", given=json.dumps(configuration))
            rejected = server.kubectl("create", "configmap", "a", is_ok=False)
    network.close()
    assert 'service "hook" leads to a simulated pod, to which this server sends nothing' in rejected
