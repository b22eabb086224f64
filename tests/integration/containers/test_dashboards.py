"""The rules and dashboards in `deploy/monitoring` parse, and use metrics that a cluster has."""

from __future__ import annotations

import json
import re
import subprocess
from pathlib import Path
from typing import Any

import yaml
from tests.support.nodes.agent import cluster_of_one
from tests.support.nodes.monitoring import run_monitored_pod
from tests.support.tools import require

ROOT = Path(__file__).resolve().parents[3]
MONITORING = ROOT / "deploy" / "monitoring"
RULE_FILE = MONITORING / "node-alerts.yaml"
# Strings, matchers, ranges, lists of labels and the names of functions: all but metrics remain.
_NOT_METRICS = re.compile(
    r'"[^"]*"|\{[^}]*\}|\[[^]]*\]|\b(?:\w+ by|on|group_left) \([^)]*\)|\w+\(|\b(?:or|and)\b'
)


def rules() -> list[dict[str, Any]]:
    groups = yaml.safe_load(RULE_FILE.read_text())["groups"]
    return [rule for group in groups for rule in group["rules"]]


def queries(dashboard: str) -> list[str]:
    panels = json.loads((MONITORING / dashboard).read_text())["panels"]
    targets = (target for panel in panels for target in panel.get("targets", ()))
    return [re.sub(r"\$__\w+", "5m", target["expr"]) for target in targets]


def promtool(*arguments: str | Path) -> None:
    command = [require("promtool"), *arguments]
    done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=120)
    assert done.returncode == 0, done.stdout + done.stderr


def test_all_queries_and_the_jobs_parse(tmp_path: Path) -> None:
    expressions = [*queries("cluster-dashboard.json"), *queries("dashboard.json")]
    recorded = [{"record": f"query{n}", "expr": text} for n, text in enumerate(expressions)]
    (file := tmp_path / "rules").write_text(
        json.dumps({"groups": [{"name": "a", "rules": recorded}]})
    )
    promtool("check", "rules", file, RULE_FILE)
    config = yaml.safe_load((MONITORING / "prometheus-in-cluster.yaml").read_text())
    for job in config["scrape_configs"]:
        del job["kubernetes_sd_configs"]  # Debian's build lacks this discovery.
    file.write_text(json.dumps(config))
    promtool("check", "config", "--syntax-only", file)


def test_the_queries_name_only_metrics_that_exist(tmp_path: Path) -> None:
    with cluster_of_one(tmp_path) as cluster:
        run_monitored_pod(cluster)
        paths = (f"/api/v1/nodes/one/proxy/metrics{part}" for part in ("", "/cadvisor", "/probes"))
        pages = "".join(map(cluster.objects.read, (*paths, "/metrics")))
        cluster.delete_pods("web")
    known = {"up", *(rule.get("record") for rule in rules())}
    for name, kind in re.findall(r"^# TYPE (\S+) (\S+)", pages, re.MULTILINE):
        known.add(f"{name}_bucket" if kind == "histogram" else name)
    for expression in (*queries("cluster-dashboard.json"), *(rule["expr"] for rule in rules())):
        names = set(re.findall(r"\b[a-z][\w:]*", _NOT_METRICS.sub(" ", expression)))
        assert names, expression
        assert names <= known, expression


def test_pods_are_grouped_by_their_workload(tmp_path: Path) -> None:
    workloads = {
        "web-shop-7d9f8b6c5d-x2k4q": "web-shop",
        "report-29453760-b7x2k": "report",
        "agent-x2k4q": "agent",
        "db-0": "db",
        "my-debug": "my-debug",
    }
    name = next(rule["record"] for rule in rules() if "record" in rule)
    series = [f'container_start_time_seconds{{pod="{pod}"}}' for pod in workloads]
    labels = [f'{name}{{pod="{pod}", workload="{owner}"}}' for pod, owner in workloads.items()]
    expected = [{"labels": text, "value": 1} for text in labels]
    case = {
        "interval": "1m",
        "input_series": [{"series": text, "values": "5 5"} for text in series],
        "promql_expr_test": [{"expr": name, "eval_time": "1m", "exp_samples": expected}],
    }
    (file := tmp_path / "cases").write_text(
        json.dumps({"rule_files": [str(RULE_FILE)], "tests": [case]})
    )
    promtool("test", "rules", file)


def test_the_guide_has_an_action_for_each_alert() -> None:
    page = (ROOT / "docs/operate/monitoring.md").read_text()
    alerts = {rule["alert"] for rule in rules() if "alert" in rule}
    assert alerts == set(re.findall(r"`(Decube\w+)`", page))
