"""Which mistakes of a change are harm, which are warnings, and what a plan advises."""

from __future__ import annotations

import pytest
from tests.integration.plans.test_sandbox import lines, plan
from tests.support.plan_clusters import Object, manifest, new_cluster, service, workload

from decube.cli.plans.output import terminal_lines
from decube.plans.types import Delete, Report


def web(replicas: int = 2) -> Object:
    deployment = workload("web", replicas)
    key = {"configMapKeyRef": {"name": "settings", "key": "url"}}
    deployment["spec"]["template"]["spec"]["containers"][0] |= {
        "ports": [{"name": "http", "containerPort": 8080}],
        "env": [{"name": "URL", "valueFrom": key}],
        "envFrom": [{"secretRef": {"name": "login"}}],
    }
    return deployment


def web_service(target: int | str = 8080, name: str = "web") -> Object:
    spec = {"selector": {"app": "web"}, "ports": [{"port": 80, "targetPort": target}]}
    return manifest("v1", "Service", name, spec=spec)


def ingress(name: str, *backends: tuple[str, int]) -> Object:
    services = ({"name": backend, "port": {"number": port}} for backend, port in backends)
    paths = [{"path": "/", "pathType": "Prefix", "backend": {"service": s}} for s in services]
    spec = {"rules": [{"host": f"{name}.example", "http": {"paths": paths}}]}
    return manifest("networking.k8s.io/v1", "Ingress", name, spec=spec)


def text_of(report: Report) -> str:
    return "\n".join(terminal_lines(report, is_wide=False))


def harmed(report: Report) -> set[str]:
    return {str(entry.subject) for entry in report.entries if entry.severity == "harm"}


@pytest.fixture(scope="module")
def cluster() -> list[bytes]:
    target = {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"}
    scaling = {"scaleTargetRef": target, "maxReplicas": 9, "metrics": []}
    scaled = web()
    scaled["spec"]["template"]["spec"]["containers"][0]["resources"]["requests"]["cpu"] = "10m"
    objects = [
        manifest("v1", "ConfigMap", "settings", data={"url": "a"}),
        manifest("v1", "Secret", "login", stringData={"a": "b"}),
        scaled,
        web_service(),
        workload("plain", 1),
        service("plain"),
        ingress("shop", ("web", 80)),
        ingress("broken", ("absent", 80), ("web", 81)),
        manifest("autoscaling/v2", "HorizontalPodAutoscaler", "web", spec=scaling),
    ]
    return new_cluster(1, objects)


@pytest.mark.parametrize(
    ("change", "expected"),
    [
        (ingress("shop", ("web", 81)), {"ingress/shop"}),
        (ingress("shop", ("wep", 80)), {"ingress/shop"}),
        (web_service(8081), {"service/web", "ingress/shop"}),
        (Delete(resource="secrets", name="login"), {"deployment/web"}),
        (manifest("v1", "ConfigMap", "settings", data={"uri": "a"}), {"deployment/web"}),
    ],
    ids=["port", "backend", "target-port", "secret", "key"],
)
def test_breaking_what_works_is_harm(
    cluster: list[bytes], change: Object | Delete, expected: set[str]
) -> None:
    """These were safe changes, so a pipeline passed while requests failed."""
    report = plan(cluster, change)
    assert (report.verdict, harmed(report)) == ("harm", expected)
    assert "next step: " in text_of(report)


def test_new_objects_guesses_and_partial_repairs_are_no_harm(cluster: list[bytes]) -> None:
    plain = workload("plain", 1)
    plain["spec"]["template"]["spec"]["containers"][0]["ports"] = [{"containerPort": 9090}]
    report = plan(
        cluster,
        plain,
        web_service(8081, "undeclared"),
        ingress("guess", ("undeclared", 80)),
        ingress("new", ("wep", 80)),
        ingress("broken", ("web", 80), ("web", 81)),
    )
    assert (report.verdict, harmed(report)) == ("unknown", set())
    assert [str(e.subject) for e in report.entries if e.category == "unknown"] == ["service/plain"]
    warned = {str(entry.subject) for entry in report.entries if entry.severity == "warning"}
    assert {"service/plain", "ingress/guess", "ingress/new", "ingress/broken"} <= warned
    assert "next step: correct its `targetPort`" in text_of(report)


def test_a_missing_namespace_is_one_rejection_with_a_next_step(cluster: list[bytes]) -> None:
    objects = [workload("a", 1), service("a")]
    for obj in objects:
        obj["metadata"]["namespace"] = "shop"
    report = plan(cluster, *objects)
    assert lines(report.entries) == ["namespace/shop does not exist, so 2 objects are rejected"]
    assert report.verdict == "harm"
    assert "`kubectl create namespace shop`" in text_of(report)


def test_replicas_that_reset_an_autoscaler_are_a_warning(cluster: list[bytes]) -> None:
    def resets(replicas: int) -> list[str]:
        changed = web(replicas)
        changed["spec"]["template"]["spec"]["containers"][0]["resources"]["requests"]["cpu"] = "10m"
        report = plan(cluster, changed, workload("plain", 2))
        assert report.verdict == "safe"
        return lines([entry for entry in report.entries if entry.severity == "warning"])

    assert resets(1) == [
        "deployment/web has an autoscaler, but its manifest resets the replicas from 2 to 1"
    ]
    assert resets(2) == []


def test_a_loss_is_harm_once_and_names_who_is_affected(cluster: list[bytes]) -> None:
    """Deleting what served requests was safe: only what remained was compared."""
    policy = manifest("networking.k8s.io/v1", "NetworkPolicy", "closed", spec={})
    policy["spec"] = {"podSelector": {"matchLabels": {"app": "plain"}}}
    deletion = Delete(group="networking.k8s.io", resource="ingresses", name="shop")
    without_replicas = web()
    del without_replicas["spec"]["replicas"]
    report = plan(cluster, deletion, policy, without_replicas)
    assert lines(
        [
            entry
            for entry in report.entries
            if entry.reason != "MissingRequests" and entry.severity == "harm"
        ]
    ) == [
        "deployment/web has no `replicas` in its manifest any more, which resets them from 2 to 1",
        "ingress/shop no longer serves shop.example/",
        "service/plain closes the port 80/TCP to 1 workload",
    ]
    assert "affects deployment/web" in text_of(report)


def test_stuck_rollouts_broken_budgets_and_contents_are_harm_but_leftovers_are_not() -> None:
    def budget(name: str) -> Object:
        spec = {"minAvailable": 2, "selector": {"matchLabels": {"app": name}}}
        return manifest("policy/v1", "PodDisruptionBudget", name, spec=spec)

    quota = manifest("v1", "ResourceQuota", "team", spec={"hard": {"requests.memory": "2Gi"}})
    login = manifest("v1", "Secret", "login")
    login["metadata"]["namespace"] = "old"
    objects = [quota, workload("big", 2, memory="800Mi"), manifest("v1", "Namespace", "old"), login]
    objects += [workload("worker", 3), budget("worker"), workload("api", 3), budget("api")]
    task = workload("task", 1, memory="3Gi")["spec"]["template"]
    task["spec"]["restartPolicy"] = "Never"
    nightly = {"schedule": "0 3 * * *", "jobTemplate": {"spec": {"template": task}}}
    report = plan(
        new_cluster(1, objects),
        manifest("batch/v1", "CronJob", "nightly", spec=nightly),
        workload("big", 2, memory="800Mi", image="a:2"),
        workload("api", 1),
        Delete(group="apps", resource="deployments", name="worker"),
        Delete(resource="namespaces", name="old"),
    )
    assert {str(e.subject): e.reason for e in report.entries if e.severity == "harm"} == {
        "cronjob/nightly": "QuotaFull",
        "deployment/big": "RolloutStuck",
        "deployment/api": "BelowBudget",
        "namespace/old": "ContentsDeleted",
    }
    assert "exceeded quota: team" in text_of(report)
