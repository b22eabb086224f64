"""prometheus-operator runs Prometheus, and configures it from custom resources."""

from __future__ import annotations

import json
from pathlib import Path
from typing import TYPE_CHECKING, Any
from urllib.parse import quote

import pytest
from tests.support.orchestrator.operators import (
    MARKS,
    OperatorLab,
    add_image,
    module_directory,
    operator_lab,
)
from tests.support.tools import require

if TYPE_CHECKING:
    from collections.abc import Iterator

pytestmark = MARKS
VERSION = "v0.93.0"
PODS = ("prometheus-main-0", "prometheus-main-1")
RULE = """
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata: {name: always}
spec:
  groups: [{name: always, rules: [{alert: Always, expr: vector(1)}]}]
"""


@pytest.fixture(scope="module")
def lab() -> Iterator[OperatorLab]:
    reloader = "prometheus-config-reloader"
    for name, program in (("prometheus-operator", "operator"), (reloader, reloader)):
        files = {f"/bin/{program}": require("operators") / program}
        add_image(f"quay.io/prometheus-operator/{name}:{VERSION}", files)
    add_image("docker.io/prom/prometheus:v2.34.0", {"/bin/prometheus": require("prometheus")})
    source = module_directory("github.com/prometheus-operator/prometheus-operator")
    examples = source / "example" / "rbac"
    with operator_lab("prometheus-operator") as lab:
        lab.apply("-f", source / "bundle.yaml")
        lab.wait_for("condition=Available", "deployment/prometheus-operator")
        for file in examples.glob("prometheus/prometheus-*.yaml"):
            lab.apply("-f", file)
        lab.apply("-f", examples / "prometheus-operator/prometheus-operator-service-monitor.yaml")
        lab.apply("-f", Path(__file__).with_name("prometheus_operator.yaml"))
        lab.wait_for("condition=Available", "prometheus/main")
        yield lab


def query(lab: OperatorLab, pod: str, expression: str) -> list[Any]:
    path = f"/api/v1/namespaces/default/pods/{pod}:9090/proxy/api/v1/query"
    response = lab.kubectl("get", "--raw", f"{path}?query={quote(expression)}")
    return list(json.loads(response)["data"]["result"])


def wait_for_data(lab: OperatorLab, expression: str) -> None:
    lab.wait_until(lambda: all(query(lab, pod, expression) for pod in PODS), expression)


@pytest.mark.parametrize(
    "expression",
    [
        'prometheus_operator_ready{job="prometheus-operator", controller="prometheus"} == 1',
        'sum(up{job="kubelet"}) == 2',
        'container_memory_working_set_bytes{pod="prometheus-main-0", container="prometheus"} > 0',
    ],
)
def test_the_targets_of_service_monitors_are_scraped(lab: OperatorLab, expression: str) -> None:
    wait_for_data(lab, expression)


def test_a_new_rule_is_loaded_without_a_restart(lab: OperatorLab, tmp_path: Path) -> None:
    def containers() -> set[str]:
        return set(lab.kubectl("get", "pods", *PODS, "-o=jsonpath={..containerID}").split())

    before = containers()
    assert len(before) >= 2 * len(PODS)
    (tmp_path / "rule.yaml").write_text(RULE)
    lab.apply("-f", tmp_path / "rule.yaml")
    wait_for_data(lab, 'ALERTS{alertname="Always", alertstate="firing"}')
    assert containers() == before


def test_a_changed_setting_replaces_the_pods_and_keeps_their_data(lab: OperatorLab) -> None:
    def has_new_pods() -> bool:
        pods = lab.get("pods", *PODS)["items"]
        return all("retention.time=2d" in str(pod["spec"]["containers"]) for pod in pods)

    wait_for_data(lab, "up")
    moment = query(lab, PODS[0], "time()")[0]
    lab.kubectl("patch", "prometheus/main", "--type=merge", '-p={"spec": {"retention": "2d"}}')
    lab.wait_until(has_new_pods, "both pods have the setting")
    wait_for_data(lab, f"up @ {moment}")


def test_scaling_and_deleting_it_remove_its_pods(lab: OperatorLab) -> None:
    lab.kubectl("patch", "prometheus/main", "--type=merge", '-p={"spec": {"replicas": 1}}')
    lab.wait_for("jsonpath={.status.replicas}=1", "prometheus/main")

    lab.kubectl("delete", "prometheus/main")
    kinds = ("get", "statefulsets,pods,secrets,configmaps", "--output=name")
    lab.wait_until(lambda: "prometheus-main" not in lab.kubectl(*kinds), "its dependents are gone")
