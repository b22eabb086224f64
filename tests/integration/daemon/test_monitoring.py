"""Every metric and label in `deploy/monitoring` exists."""

from __future__ import annotations

import json
import re
import shutil
import subprocess
from pathlib import Path
from typing import TYPE_CHECKING, Any

import httpx2
import pytest
import yaml
from tests.support.etcd_clusters.metrics import cluster_page
from tests.support.node import DECUBE
from tests.support.tools import require
from tests.support.waiting import wait_until

from decube.client.local_token import with_local_token
from decube.client.rest import RestClient

if TYPE_CHECKING:
    from collections.abc import Iterator

    from tests.support.node import NodeProcess

MONITORING = Path(__file__).resolve().parents[3] / "deploy" / "monitoring"
ORCHESTRATOR = {"DECUBE_ORCHESTRATOR_ENABLED": "true", "DECUBE_ORCHESTRATOR_ADDRESS": "127.0.0.1:0"}
REPLICATION = {
    "DECUBE_REPLICATION_ROLE": "primary",
    "DECUBE_REPLICATION_TOKEN": "a secret of a test",
    "DECUBE_REPLICATION_LISTEN_ADDRESS": "127.0.0.1:0",
}
# Prometheus adds these labels: the source of a series.
PROMETHEUS_LABELS = {"instance", "job"}
_METRIC = re.compile(r"\b(apiserver_\w+|decube_\w+|process_\w+|up)\b(?:\{([^}]*)\})?")
_LABEL = re.compile(r"(\w+)\s*(?:=~|!~|!=|=)")
_GROUPED_BY = re.compile(r"\bby \(([^)]*)\)")


def alert_expressions() -> Iterator[str]:
    for group in yaml.safe_load((MONITORING / "alerts.yaml").read_text())["groups"]:
        for rule in group["rules"]:
            assert {"alert", "expr", "labels", "annotations"} <= rule.keys()
            assert rule["labels"]["severity"] in ("warning", "critical")
            yield rule["expr"]


def dashboard() -> dict[str, Any]:
    return dict(json.loads((MONITORING / "dashboard.json").read_text()))


def dashboard_expressions() -> Iterator[str]:
    for panel in dashboard()["panels"]:
        for target in panel.get("targets", ()):
            yield target["expr"]
            # The series must have the labels that its legend shows.
            for label in re.findall(r"\{\{(\w+)\}\}", target["legendFormat"]):
                grouped = _GROUPED_BY.search(target["expr"])
                assert grouped is None or label in grouped[1], target


def metrics_of(node: NodeProcess) -> dict[str, set[str]]:
    """Return the metrics of a server, and of a manager, with the labels of their series."""
    found: dict[str, set[str]] = {}
    page = httpx2.get(f"http://{node.rest_address}/metrics").text + cluster_page()
    for line in page.splitlines():
        if line.startswith("# TYPE "):
            name, kind = line.split()[2:]
            found[f"{name}_bucket" if kind == "histogram" else name] = set()
        elif not line.startswith("#"):
            name, _, labels = line.rpartition(" ")[0].partition("{")
            found.setdefault(name, set()).update(re.findall(r'(\w+)="', labels))
    return found


def use_jobs(node: NodeProcess) -> None:
    """Give each metric of jobs a series."""
    client = with_local_token(RestClient(node.rest_address, 30))

    def post(path: str, **body: object) -> Any:  # noqa: ANN401 - what JSON holds
        return client.call("POST", f"/api/v1/{path}", body=body or None)

    post("jobs", name="plain", command=["true"])
    post("jobs", name="flow", steps=[{"name": "ask", "approval": {"groups": ["ops"]}}])
    cancelled, *_ = (post("runs", job=job)["run"]["id"] for job in ("plain", "plain", "flow"))
    post(f"runs/{cancelled}/cancel")
    post("executors/e1/sessions", instance="a")
    post("schedules", name="yearly", job="plain", cron="@yearly")
    post("triggers", name="ci", job="plain")
    assert httpx2.post(f"http://{node.rest_address}/api/v1/triggers/ci/deliveries").is_client_error
    expected = {
        'decube_job_runs_finished_total{job_name="plain",kind="job",state="CANCELLED"} 1.0',
        'decube_job_runs_pending{job_name="plain",reason="capacity"} 1.0',
        'decube_workflow_approvals_pending{job_name="flow"} 1.0',
        'decube_schedule_missed_total{job_name="plain",schedule="yearly"} 0.0',
        'decube_trigger_deliveries_total{result="rejected",trigger="ci"} 1.0',
    }
    url = f"http://{node.rest_address}/metrics"
    wait_until(lambda: expected <= set(httpx2.get(url).text.splitlines()), "jobs are reported")


def test_alerts_and_dashboard_use_existing_metrics(node: NodeProcess, tmp_path: Path) -> None:
    log = {"DECUBE_LOGGING_OUTPUT": str(tmp_path / "node.log")}
    node.environment = {**node.environment, **ORCHESTRATOR, **REPLICATION, **log}
    node.ensure_started()
    # A metric has series, and so labels, only after a call.
    assert httpx2.get(f"http://{node.rest_address}/health").status_code == 200
    use_jobs(node)
    kubeconfig = node.directory / "data" / "kubernetes" / "kubeconfig"
    subprocess.run([DECUBE, "get", "pods", "--kubeconfig", kubeconfig], check=True, timeout=60)
    reported = metrics_of(node)
    reported["decube_grpc_requests_total"] |= {"method", "code"}
    expressions = [*alert_expressions(), *dashboard_expressions()]
    assert len(expressions) > 40
    for expression in expressions:
        labels: set[str] = set()
        metrics = _METRIC.findall(expression)
        assert metrics, f"{expression} uses no metric"
        for name, matchers in metrics:
            if name == "up":
                continue
            assert name in reported, f"{expression}: there is no metric {name}"
            labels |= reported[name]
            assert set(_LABEL.findall(matchers)) <= reported[name] | PROMETHEUS_LABELS, expression
        for names in _GROUPED_BY.findall(expression):
            grouped = {name.strip() for name in names.split(",")}
            assert grouped <= labels | PROMETHEUS_LABELS | {"le"}, expression


def test_prometheus_reads_the_alerts_and_scrapes_both_ports() -> None:
    config = yaml.safe_load((MONITORING / "prometheus.yaml").read_text())
    assert all((MONITORING / name).is_file() for name in config["rule_files"])
    assert [job["job_name"] for job in config["scrape_configs"]] == ["decube", "decube-etcd"]


def test_promtool_accepts_the_alerts() -> None:
    tool = require("promtool")
    command = [tool, "check", "config", MONITORING / "prometheus.yaml"]
    done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=60)
    assert done.returncode == 0, done.stderr


@pytest.mark.parametrize(
    ("name", "file"),
    [("decube-jobs", "job_alerts.yaml"), ("decube-orchestrator", "orchestrator_alerts.yaml")],
)
def test_alerts_fire_and_end_as_they_should(tmp_path: Path, name: str, file: str) -> None:
    # Evaluating the other groups too would take several times as long.
    groups = yaml.safe_load((MONITORING / "alerts.yaml").read_text())["groups"]
    rules = {"groups": [group for group in groups if group["name"] == name]}
    (tmp_path / "alerts.yaml").write_text(json.dumps(rules))
    cases = shutil.copy(Path(__file__).with_name(file), tmp_path)
    command = [require("promtool"), "test", "rules", cases]
    done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=120)
    assert done.returncode == 0, done.stdout + done.stderr


def test_the_panels_of_the_dashboard_do_not_overlap() -> None:
    panels = dashboard()["panels"]
    assert len({panel["id"] for panel in panels}) == len(panels)
    cells = set()
    for panel in panels:
        position = panel["gridPos"]
        assert position["x"] + position["w"] <= 24, panel["title"]
        covered = {
            (x, y)
            for x in range(position["x"], position["x"] + position["w"])
            for y in range(position["y"], position["y"] + position["h"])
        }
        assert not covered & cells, f"{panel['title']} overlaps another"
        cells |= covered


def test_the_guide_has_an_action_for_each_alert() -> None:
    page = (MONITORING.parents[1] / "docs/reference/monitoring-reference.md").read_text()
    groups = yaml.safe_load((MONITORING / "alerts.yaml").read_text())["groups"]
    alerts = {rule["alert"] for group in groups for rule in group["rules"]}
    assert alerts == set(re.findall(r"`(Decube\w+)`", page))
