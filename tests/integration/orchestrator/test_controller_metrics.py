"""A running server exports the queue depth, duration, count and errors of each controller."""

from __future__ import annotations

import re
from pathlib import Path

from prometheus_client.parser import text_string_to_metric_families
from tests.support.orchestrator.server import Orchestrator
from tests.support.waiting import wait_until

PAGE = Path(__file__).resolve().parents[3] / "docs/reference/metrics.md"


def scrape(server: Orchestrator) -> str:
    return server.get_from_rest_port("/metrics").text


def values(text: str, name: str) -> dict[str, float]:
    """Return the values of a controller metric by the name of the controller."""
    return {
        sample.labels["controller"]: sample.value
        for family in text_string_to_metric_families(text)
        for sample in family.samples
        if sample.name == f"decube_controller_{name}"
    }


def test_each_controller_reports_its_reconciliations(tmp_path: Path) -> None:
    with Orchestrator(tmp_path) as server:
        server.ensure_started()
        server.kubectl("create", "quota", "none", "--hard=pods=0")
        server.kubectl("create", "deployment", "web", "--image=any")
        wait_until(
            lambda: values(scrape(server), "errors_total").get("replicaset-controller"),
            "the quota rejects the pod",
        )
        text = scrape(server)

    reconciles = values(text, "reconciles_total")
    assert reconciles["deployment-controller"] > 0
    assert reconciles["node-monitor-controller"] > 0
    assert reconciles["horizontal-pod-autoscaler-controller"] == 0
    assert "garbage-collector-controller" in reconciles
    assert values(text, "errors_total")["deployment-controller"] == 0
    assert values(text, "reconcile_duration_seconds_count") == reconciles
    assert values(text, "reconcile_duration_seconds_sum")["deployment-controller"] > 0
    assert values(text, "queue_depth").keys() == reconciles.keys()
    for name, kind in re.findall(r"^# TYPE (decube_controller_\w+) (\w+)$", text, re.MULTILINE):
        assert f"| `{name}` | {kind} | controller |" in PAGE.read_text()
