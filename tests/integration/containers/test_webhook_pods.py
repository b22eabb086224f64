"""A server without a route to pods calls the webhooks in them through their agents."""

from __future__ import annotations

import base64
import json
import subprocess
import sys
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.access.certificates import TestCa
from tests.support.nodes.containerd import IMAGE
from tests.support.nodes.machines import cluster_of_machines
from tests.support.orchestrator import webhook_program
from tests.support.orchestrator.crds import wait_until_established
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from collections.abc import Iterator

    from tests.support.nodes.agent import Cluster

Object = dict[str, Any]
PORT, CLOSED_PORT = 443, 444


@pytest.fixture(scope="module")
def ca(tmp_path_factory: pytest.TempPathFactory) -> TestCa:
    return TestCa(tmp_path_factory.mktemp("authority"))


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory, ca: TestCa) -> Iterator[Cluster]:
    pair = ca.issue("hook", "hook.default.svc")
    program = (sys.executable, "-I", webhook_program.__file__, pair.cert_file, pair.key_file)
    container = {
        "name": "main",
        "image": IMAGE,
        "command": ["chroot", "/machine", *map(str, program)],
        "volumeMounts": [{"name": "machine", "mountPath": "/machine", "readOnly": True}],
        "readinessProbe": {"tcpSocket": {"port": 8443}, "periodSeconds": 1},
    }
    ports = [
        {"name": "open", "port": PORT, "targetPort": 8443},
        {"name": "closed", "port": CLOSED_PORT, "targetPort": 8444},
    ]
    with cluster_of_machines(tmp_path_factory.mktemp("cluster"), ["one"]) as running:
        volumes = [{"name": "machine", "hostPath": {"path": "/"}}]
        running.run_pod("hook", containers=[container], volumes=volumes)
        create(running, "v1", "Service", "hook", spec={"selector": {"app": "hook"}, "ports": ports})
        running.wait_for_ready_pods("hook")
        ready = ("get", "endpointslices", "--selector=kubernetes.io/service-name=hook", "-o")
        path = "jsonpath={.items[*].endpoints[*].conditions.ready}"
        wait_until(lambda: running.kubectl(*ready, path) == "true", "the webhook is ready")
        yield running


def create(cluster: Cluster, version: str, kind: str, name: str, **content: object) -> None:
    item = {"apiVersion": version, "kind": kind, "metadata": {"name": name}, **content}
    cluster.kubectl("create", "-f", "-", given=json.dumps(item))


def client_config(ca: TestCa, port: int = PORT) -> Object:
    return {
        "service": {"namespace": "default", "name": "hook", "port": port},
        "caBundle": base64.b64encode(ca.ca_file.read_bytes()).decode(),
    }


def reviewed(  # noqa: PLR0913 - what the tests vary
    cluster: Cluster,
    name: str,
    config: Object,
    *,
    text: str = "a",
    timeout_s: int = 30,
    is_ok: bool = True,
) -> str:
    """Return what the webhook adds to a new ConfigMap, or the error."""
    rule = {"apiGroups": [""], "apiVersions": ["v1"], "resources": ["configmaps"]}
    hook = {
        "name": "hook.example.com",
        "clientConfig": config,
        "rules": [{**rule, "operations": ["CREATE"]}],
        "objectSelector": {"matchLabels": {"hook": name}},
        "sideEffects": "None",
        "admissionReviewVersions": ["v1"],
        "timeoutSeconds": timeout_s,
    }
    version = "admissionregistration.k8s.io/v1"
    configuration = {"apiVersion": version, "kind": "MutatingWebhookConfiguration"}
    cluster.objects.apply({**configuration, "metadata": {"name": name}, "webhooks": [hook]})
    metadata = {"name": name, "labels": {"hook": name}}
    item = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": {"text": text}}
    command = ("create", "-f", "-", "-o", "jsonpath={.data.seen}")
    return cluster.kubectl(*command, given=json.dumps(item), is_ok=is_ok)


def test_a_webhook_changes_a_large_object(cluster: Cluster, ca: TestCa) -> None:
    text = "0123456789" * 40_000
    assert reviewed(cluster, "large", client_config(ca), text=text) == text


def test_calls_share_a_connection_until_the_webhook_closes_it(cluster: Cluster, ca: TestCa) -> None:
    """Each call opened a tunnel and a TLS session, which took seconds on a busy node."""
    config = client_config(ca)
    # Idle connections are closed twice a minute, which can separate two of the calls.
    ports = {reviewed(cluster, f"shared-{number}", config, text="port") for number in range(4)}
    assert len(ports) <= 2
    assert reviewed(cluster, "closing", config, text="close") == "close"
    assert reviewed(cluster, "reopened", config, text="port") not in ports


def test_a_webhook_converts_objects(cluster: Cluster, ca: TestCa) -> None:
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    webhook = {"clientConfig": client_config(ca), "conversionReviewVersions": ["v1"]}
    spec = {
        "group": "example.com",
        "scope": "Namespaced",
        "names": {"plural": "things", "kind": "Thing"},
        "versions": [
            {"name": name, "served": True, "storage": name == "v1", "schema": schema}
            for name in ("v1", "v2")
        ],
        "conversion": {"strategy": "Webhook", "webhook": webhook},
    }
    name = "things.example.com"
    create(cluster, "apiextensions.k8s.io/v1", "CustomResourceDefinition", name, spec=spec)
    wait_until_established(cluster.kubectl, name)
    create(cluster, "example.com/v1", "Thing", "a")
    found = cluster.kubectl("get", "--raw", "/apis/example.com/v2/namespaces/default/things/a")
    assert json.loads(found).items() >= {"apiVersion": "example.com/v2", "by": "pod"}.items()
    cluster.kubectl("delete", "crd", name)


def test_the_server_checks_the_certificate_of_the_pod(cluster: Cluster, ca: TestCa) -> None:
    other = TestCa(ca.directory, "other")
    assert "certificate" in reviewed(cluster, "foreign", client_config(other), is_ok=False)


def test_a_silent_webhook_fails_after_its_timeout(cluster: Cluster, ca: TestCa) -> None:
    error = reviewed(cluster, "slow", client_config(ca), timeout_s=1, is_ok=False)
    assert 'timeout=1s": context deadline exceeded' in error


def test_a_closed_port_is_named(cluster: Cluster, ca: TestCa) -> None:
    error = reviewed(cluster, "closed", client_config(ca, CLOSED_PORT), is_ok=False)
    assert "pod hook does not respond on port 8444" in error


def test_without_the_agent_the_server_connects_itself(cluster: Cluster, ca: TestCa) -> None:
    (agent,) = cluster.agents
    assert cluster.network is not None
    assert agent.machine is not None
    route = [cluster.pod("hook")["status"]["podIP"], "via", agent.machine.address]
    agent.stop()
    with cluster.network.entered():
        subprocess.run(["ip", "route", "add", *route], check=True)
    try:
        assert reviewed(cluster, "direct", client_config(ca)) == "a"
    finally:
        with cluster.network.entered():
            subprocess.run(["ip", "route", "delete", *route], check=True)
        agent.start()
