"""A real Prometheus discovers and scrapes a cluster, and kube-prometheus' queries return data."""

from __future__ import annotations

import json
import subprocess
from contextlib import suppress
from typing import TYPE_CHECKING, Any

import httpx2
import pytest
from tests.support.nodes.containerd import IMAGE
from tests.support.nodes.machines import cluster_of_machines
from tests.support.nodes.monitoring import (
    grant_to_account,
    run_monitored_pod,
    write_service_account_ca,
)
from tests.support.tools import require
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from pathlib import Path

    from tests.support.nodes.agent import Cluster

pytestmark = pytest.mark.slow

ADDRESS = "127.0.0.1:19090"
RULES = (
    {
        "apiGroups": [""],
        "resources": ["nodes", "nodes/metrics", "nodes/proxy", "services", "endpoints", "pods"],
        "verbs": ["get", "list", "watch"],
    },
    {"nonResourceURLs": ["/metrics"], "verbs": ["get"]},
)
KUBELET_PATHS = ("", "/cadvisor", "/probes", "/resource", "/slis")
CADVISOR = 'job="kubelet", metrics_path="/metrics/cadvisor"'
KUBELET = 'job="kubelet", metrics_path="/metrics"'
QUERIES = (
    f"count(up == 1) == {len(KUBELET_PATHS) + 2}",
    f'sum by (pod) (irate(container_cpu_usage_seconds_total{{{CADVISOR}, image!=""}}[5m])) > 0',
    f'rate(container_cpu_cfs_periods_total{{{CADVISOR}, container!=""}}[5m])',
    f'container_memory_working_set_bytes{{{CADVISOR}, container!="", image!=""}} > 0',
    f'container_memory_rss{{{CADVISOR}, container!=""}} > 0',
    f'container_memory_cache{{{CADVISOR}, image!=""}}',
    f'container_memory_swap{{{CADVISOR}, image!=""}}',
    f'rate(container_network_receive_bytes_total{{{CADVISOR}, pod="web"}}[5m]) > 0',
    'container_memory_working_set_bytes{job="proxied", id="/"} > 0',
    f"kubelet_running_pods{{{KUBELET}}} * on (instance) kubelet_node_name{{{KUBELET}}} == 1",
    "histogram_quantile(0.99, rate(kubelet_pleg_relist_duration_seconds_bucket[5m])) > 0",
    "kubelet_volume_stats_available_bytes / kubelet_volume_stats_capacity_bytes < 1",
    'rate(prober_probe_total{result="successful"}[5m]) > 0',
    'apiserver_request_sli_duration_seconds_bucket{job="apiserver", le=~"1(\\\\.0)?"} > 0',
    'sum by (code) (rate(apiserver_request_total{job="apiserver"}[5m])) > 0',
)


def scrape_configs(cluster: Cluster, ca_file: Path) -> list[dict[str, Any]]:
    """Return the usual jobs. All verify certificates with the `ca.crt` that pods get."""
    access = {
        "authorization": {"credentials": grant_to_account(cluster, "prometheus", *RULES)},
        "tls_config": {"ca_file": str(ca_file)},
    }

    def job(name: str, role: str, path: str, *relabelings: dict[str, Any]) -> dict[str, Any]:
        discovery = {"role": role, "api_server": f"https://{cluster.kubernetes_address}", **access}
        return {
            "job_name": name + path,
            "scheme": "https",
            "metrics_path": path,
            "kubernetes_sd_configs": [discovery],
            "relabel_configs": [
                {"target_label": "job", "replacement": name},
                {"target_label": "metrics_path", "replacement": path},
                *relabelings,
            ],
            **access,
        }

    service = ["__meta_kubernetes_service_name", "__meta_kubernetes_endpoint_port_name"]
    only_api = {"source_labels": service, "action": "keep", "regex": "kubernetes;https"}
    through_api = {"target_label": "__address__", "replacement": cluster.kubernetes_address}
    return [
        job("apiserver", "endpoints", "/metrics", only_api),
        job("proxied", "node", "/api/v1/nodes/one/proxy/metrics/cadvisor", through_api),
        *(job("kubelet", "node", f"/metrics{path}") for path in KUBELET_PATHS),
    ]


def query(client: httpx2.Client, expression: str) -> list[Any]:
    with suppress(httpx2.TransportError):
        response = client.get(f"http://{ADDRESS}/api/v1/query", params={"query": expression})
        return list(response.json()["data"]["result"]) if response.is_success else []
    return []


def test_the_usual_jobs_are_up_and_dashboards_have_data(tmp_path: Path) -> None:
    program, file = require("prometheus"), tmp_path / "prometheus.json"
    with cluster_of_machines(tmp_path, ("one",)) as cluster, httpx2.Client() as client:
        run_monitored_pod(cluster)
        jobs = scrape_configs(cluster, write_service_account_ca(cluster, tmp_path))
        config = {"global": {"scrape_interval": "3s"}, "scrape_configs": jobs}
        file.write_text(json.dumps(config))
        options = (f"--config.file={file}", f"--web.listen-address={ADDRESS}")
        with subprocess.Popen([program, *options], cwd=tmp_path) as prometheus:
            try:
                for expression in QUERIES:
                    wait_until(lambda text=expression: query(client, text), expression, 90)
            finally:
                prometheus.terminate()
        # Other ports of a node, such as that of an exporter, are proxied too.
        exporter = {"name": "main", "image": IMAGE, "command": ["httpd", "-fp9100", "-h/etc"]}
        probe = {"readinessProbe": {"tcpSocket": {"port": 9100}, "periodSeconds": 1}}
        cluster.run_pod("exporter", hostNetwork=True, containers=[exporter | probe])
        cluster.wait_for_ready_pods("exporter")
        assert "localhost" in cluster.objects.read("/api/v1/nodes/one:9100/proxy/hosts")
        cluster.delete_pods("web", "exporter")
