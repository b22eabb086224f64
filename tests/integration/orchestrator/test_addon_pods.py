"""Add-ons run as pods on real nodes, and do their jobs. Traefik has `test_ingress_addon.py`."""

from __future__ import annotations

import json
import os
from pathlib import Path
from typing import TYPE_CHECKING
from urllib.parse import quote

import pytest
from tests.support.tools import ROOT, require
from tests.support.waiting import wait_until
from tools.conformance.images import add_program_image
from tools.conformance.lab import NODE_NAMES, Lab
from tools.dist.layers import run

if TYPE_CHECKING:
    from collections.abc import Iterator

pytestmark = [
    pytest.mark.slow,
    pytest.mark.timeout(1800),
    pytest.mark.requires("root", "go", "cc", "e2e.test", "etcd 3.7", "kubectl", "nft", "conntrack"),
]
IMAGES = {
    "coredns": "registry.k8s.io/coredns/coredns:v1.8.4",
    "metrics-server": "registry.k8s.io/metrics-server/metrics-server:v0.8.1",
    "prometheus": "quay.io/prometheus/prometheus:v2.34.0",
}
WAIT_S_MAX = 300
TIMEOUT = f"--timeout={WAIT_S_MAX}s"
SYSTEM = "--namespace=kube-system"


@pytest.fixture(scope="module")
def lab() -> Iterator[Lab]:
    for name, image in IMAGES.items():
        add_program_image(image, {f"/{name}": require(name)}, {"Entrypoint": [f"/{name}"]})
    lab = Lab(f"addons-{os.getpid()}")
    with lab.started():
        kubectl(lab, "apply", "-f", Path(__file__).with_name("addon_pods.yaml"))
        kubectl(lab, "wait", "--for=condition=Ready", TIMEOUT, "pod", "--all")
        yield lab


def kubectl(lab: Lab, *arguments: str | Path) -> str:
    return lab.control.run("kubectl", *arguments)


def test_coredns_resolves_a_new_service(lab: Lab) -> None:
    kubectl(lab, "create", "service", "clusterip", "shop", "--tcp=80", "--clusterip=10.96.0.80")
    server = kubectl(lab, "get", "service/coredns", "-o=jsonpath={.spec.clusterIP}")
    script = f"nslookup shop.default.svc.cluster.local. {server} | grep -F 10.96.0.80"
    lookup = ("kubectl", "exec", "prometheus", "--", "sh", "-c", script)
    wait_until(lambda: lab.control.succeeds(*lookup), "it has the address", WAIT_S_MAX)


@pytest.mark.parametrize(
    "expression",
    [
        'sum(apiserver_request_total{job="apiserver"}) > 0',
        f'sum(up{{job="cadvisor"}}) == {len(NODE_NAMES)}',
        'rate(container_cpu_usage_seconds_total{pod="prometheus", container="main"}[5m]) > 0',
        'coredns_build_info{job="pods"}',
    ],
)
def test_prometheus_finds_and_scrapes_its_targets(lab: Lab, expression: str) -> None:
    api = "/api/v1/namespaces/default/pods/prometheus:9090/proxy/api/v1"
    query = ("get", "--raw", f"{api}/query?query={quote(expression)}")
    wait_until(lambda: json.loads(kubectl(lab, *query))["data"]["result"], "data", WAIT_S_MAX)


def test_metrics_server_takes_over_the_metrics_api_and_gives_it_back(lab: Lab) -> None:
    def has_served_nodes_and_pods() -> bool:
        log = kubectl(lab, "logs", SYSTEM, "deployment/metrics-server")
        return all(f'URI="/apis/metrics.k8s.io/v1beta1/{path}' in log for path in paths)

    paths = ("nodes", "namespaces/default/pods")
    listing = ("go", "list", "-m", "-f", "{{.Dir}}", "sigs.k8s.io/metrics-server")
    module = run(*listing, cwd=ROOT / "tools" / "peers" / "metrics_server").strip()
    release = f"--kustomize={module}/manifests/overlays/release"
    kubectl(lab, "apply", release)
    arguments = "/spec/template/spec/containers/0/args"
    log_requests = json.dumps([{"op": "add", "path": f"{arguments}/-", "value": "--v=3"}])
    kubectl(lab, "patch", SYSTEM, "deployment/metrics-server", "--type=json", "-p", log_requests)
    kubectl(lab, "rollout", "status", SYSTEM, TIMEOUT, "deployment/metrics-server")
    kubectl(lab, "wait", "--for=condition=Available", TIMEOUT, "apiservice/v1beta1.metrics.k8s.io")

    top_pod = ("kubectl", "top", "pod", "prometheus")
    wait_until(lambda: lab.control.succeeds(*top_pod), "it has measured the pod", WAIT_S_MAX)
    assert all(name in kubectl(lab, "top", "nodes") for name in NODE_NAMES)
    wait_until(has_served_nodes_and_pods, "it has served the requests", WAIT_S_MAX)
    assert "window" in kubectl(lab, "explain", "nodes", "--api-version=metrics.k8s.io/v1beta1")

    kubectl(lab, "delete", release)
    wait_until(lambda: lab.control.succeeds(*top_pod), "DeCube serves it again", WAIT_S_MAX)
