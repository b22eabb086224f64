"""The engine of `decube plan`, as the child process that a server starts."""

from __future__ import annotations

import asyncio
import json
from typing import Any

import pytest
from tests.support.plan_clusters import NOW, Object, manifest, new_cluster, service, workload

from decube.kit.errors import Exhausted
from decube.kube.fencing.marks import SINGLETON
from decube.kube.networks import ISOLATES_PODS
from decube.kube.replicated_volumes import REPLICATED, STATUS
from decube.plans.process import run_sandbox
from decube.plans.types import (
    AddMachines,
    Apply,
    Change,
    ClusterSettings,
    Delete,
    Drain,
    Entry,
    Identity,
    LoseMachine,
    PlanRequest,
    Report,
    SandboxLimits,
    Scale,
    VolumeMove,
)


def database() -> Object:
    stateful_set = workload("db", 1, kind="StatefulSet")
    claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    stateful_set["spec"]["volumeClaimTemplates"] = [{"metadata": {"name": "data"}, "spec": claim}]
    return stateful_set


def shop() -> list[Object]:
    local = manifest(
        "storage.k8s.io/v1",
        "StorageClass",
        "local",
        provisioner="decube.io/local",
        volumeBindingMode="WaitForFirstConsumer",
    )
    local["metadata"]["annotations"] = {"storageclass.kubernetes.io/is-default-class": "true"}
    pod = {"restartPolicy": "Never", "containers": [{"name": "main", "image": "a:1"}]}
    schedule = {"schedule": "* * * * *", "jobTemplate": {"spec": {"template": {"spec": pod}}}}
    target = {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"}
    memory = {"name": "memory", "target": {"type": "Utilization", "averageUtilization": 80}}
    metrics = [{"type": "Resource", "resource": memory}]
    scaling = {"scaleTargetRef": target, "maxReplicas": 9, "metrics": metrics}
    return [
        local,
        workload("web", 3),
        service("web"),
        database(),
        service("db"),
        manifest("v1", "Secret", "key", stringData={"a": "b"}),
        manifest("batch/v1", "CronJob", "tick", spec=schedule),
        manifest("autoscaling/v2", "HorizontalPodAutoscaler", "web", spec=scaling),
    ]


@pytest.fixture(scope="module")
def cluster() -> list[bytes]:
    return new_cluster(3, shop())


def plan(objects: list[bytes], *changes: Change | Object, **fields: Any) -> Report:  # noqa: ANN401
    made = [Apply(manifest=change) if isinstance(change, dict) else change for change in changes]
    return asyncio.run(run_sandbox(PlanRequest(changes=made, now=NOW, **fields), objects))


def lines(entries: list[Entry], *categories: str) -> list[str]:
    return sorted(
        f"{entry.subject} {entry.message}"
        for entry in entries
        if not categories or entry.category in categories
    )


def node_of_database(objects: list[bytes]) -> str:
    pod = next(obj for obj in map(json.loads, objects) if obj["metadata"]["name"] == "db-0")
    return str(pod["spec"]["nodeName"])


def test_a_pod_waits_for_a_missing_key_until_a_change_adds_it() -> None:
    app = workload("app", 1)
    source = {"secretKeyRef": {"name": "login", "key": "PASSWORD"}}
    app["spec"]["template"]["spec"]["containers"][0]["env"] = [{"name": "A", "valueFrom": source}]
    wrong = manifest("v1", "Secret", "login", stringData={"password": "a"})
    report = plan(new_cluster(1, []), wrong, app)
    assert report.verdict == "harm"
    assert "couldn't find key PASSWORD" in str(report.entries)
    right = manifest("v1", "Secret", "login", stringData={"PASSWORD": "a"})
    report = plan(new_cluster(1, [wrong, app]), right)
    assert (report.verdict, report.existing) == ("safe", [])


def test_applying_what_is_there_is_no_change(cluster: list[bytes]) -> None:
    report = plan(cluster, *shop())
    assert (report.verdict, report.entries, report.existing) == ("no-change", [], [])


def test_rollout_in_progress_is_not_blamed_on_another_change() -> None:
    slow = workload("web", 4, image="a:2")
    slow["spec"]["minReadySeconds"] = 200
    objects = new_cluster(2, [workload("web", 4), slow], after_s=5)
    report = plan(objects, slow, manifest("v1", "ConfigMap", "new"))
    assert lines(report.entries) == ["configmap/new is created"]


def test_rollout_names_the_least_available_pods(cluster: list[bytes]) -> None:
    report = plan(cluster, workload("web", 3, image="a:2"))
    assert report.verdict == "safe"
    assert lines(report.entries, "workload") == [
        "deployment/web 3 pods are replaced; at least 3 stay available"
    ]
    assert {entry.reason for entry in report.unknowns} == {"ReadinessAssumed", "LoadUnknown"}


def test_pending_and_preempted_pods_and_a_short_outage_are_harm(cluster: list[bytes]) -> None:
    urgent, recreated = workload("urgent", 3, memory="8150Mi"), database()
    urgent["spec"]["template"]["spec"]["priorityClassName"] = "high"
    recreated["spec"]["template"]["metadata"]["annotations"] = {"restart": "1"}
    high = manifest("scheduling.k8s.io/v1", "PriorityClass", "high", value=10)
    report = plan(cluster, high, urgent)
    web = next(entry for entry in report.entries if str(entry.subject) == "deployment/web")
    assert (report.verdict, web.pod_counts) == ("harm", {"preempt": 3, "pending": 3})
    assert "memory" in web.causes[-1].message
    assert "OrderUnknown" in {entry.reason for entry in report.unknowns}
    assert lines(plan(cluster, recreated).entries, "service", "workload") == [
        "service/db loses all endpoints for a while",
        "statefulset/db db-0 is replaced; is down for a while",
    ]


def test_drain_strands_a_local_volume_although_a_machine_is_added(cluster: list[bytes]) -> None:
    report = plan(cluster, AddMachines(), Drain(node=node_of_database(cluster)))
    reasons = {str(entry.subject): entry.reason for entry in report.entries}
    assert reasons["persistentvolumeclaim/data-db-0"] == "VolumeStranded"
    assert (reasons["statefulset/db"], reasons["service/db"]) == ("Outage", "EndpointsLost")
    assert report.capacity[0].allocatable_after == report.capacity[0].allocatable_before


def test_capacity_has_the_resources_of_device_plugins() -> None:
    objects = list(map(json.loads, new_cluster(2, [])))
    node = next(obj for obj in objects if obj["kind"] == "Node")
    for field in ("capacity", "allocatable"):
        node["status"][field]["example.com/gpu"] = "4"
    cluster = [json.dumps(obj).encode() for obj in objects]
    train = workload("train", 3)
    train["spec"]["template"]["spec"]["containers"][0]["resources"]["limits"] = {
        "example.com/gpu": "1"
    }
    gpus = plan(cluster, train).capacity[-1]
    assert (gpus.resource, gpus.free_before, gpus.free_after) == ("example.com/gpu", 4, 1)
    gpus = plan(cluster, Drain(node=node["metadata"]["name"])).capacity[-1]
    assert (gpus.allocatable_before, gpus.allocatable_after) == (4, 0)


def test_a_pod_follows_a_volume_that_the_drain_moves(cluster: list[bytes]) -> None:
    """`drain --move-volumes --plan` said that the volume was stranded."""
    move = VolumeMove(namespace="default", claim="data-db-0", node="new-4")
    report = plan(cluster, AddMachines(), Drain(node=node_of_database(cluster), moves=[move]))
    assert lines(report.entries, "volume") == ["persistentvolumeclaim/data-db-0 moves to new-4"]
    assert "statefulset/db db-0 moves; is down for a while" in lines(report.entries)


@pytest.mark.parametrize(
    ("kind", "loss", "outage"),
    [(Drain, "", "a while"), (LoseMachine, ", without the last seconds of writes", "about 55 s")],
)
def test_a_pod_follows_a_replicated_volume_to_its_copy(
    cluster: list[bytes], kind: type[Drain | LoseMachine], loss: str, outage: str
) -> None:
    objects = list(map(json.loads, cluster))
    claim = next(obj for obj in objects if obj["kind"] == "PersistentVolumeClaim")
    status = json.dumps({"state": "Current", "node": "new-4"})
    claim["metadata"]["annotations"] |= {REPLICATED: "true", STATUS: status}
    replicated = [json.dumps(obj).encode() for obj in objects]
    report = plan(replicated, AddMachines(), kind(node=node_of_database(cluster)))
    assert lines(report.entries, "volume") == [
        f"persistentvolumeclaim/data-db-0 switches to its copy on new-4{loss}"
    ]
    assert f"statefulset/db db-0 moves; is down for {outage}" in lines(report.entries)


def test_budget_blocks_a_drain(cluster: list[bytes]) -> None:
    spec = {"minAvailable": 1, "selector": {"matchLabels": {"app": "db"}}}
    budget = manifest("policy/v1", "PodDisruptionBudget", "db", spec=spec)
    report = plan(cluster, budget, Drain(node=node_of_database(cluster)))
    reasons = {entry.reason for entry in report.entries}
    assert {"DrainBlocked", "EvictionBlocked"} <= reasons
    assert "Outage" not in reasons


def test_survive_names_the_machine_whose_loss_is_an_outage(cluster: list[bytes]) -> None:
    report = plan(cluster, survive=1)
    harmful = {
        loss.node: [str(entry.subject) for entry in loss.entries if entry.severity == "harm"]
        for loss in report.losses
    }
    assert harmful.pop(node_of_database(cluster)) == ["statefulset/db", "service/db"]
    assert (report.verdict, list(harmful.values())) == ("harm", [[], []])


def test_pods_of_a_lost_machine_move_after_their_toleration(cluster: list[bytes]) -> None:
    report = plan(cluster, LoseMachine(node=node_of_database(cluster)))
    assert lines(report.entries, "workload") == [
        "deployment/web 1 pod moves; at least 2 stay available",
        "statefulset/db db-0 is lost; goes down",
    ]
    assert report.virtual_s > 340


@pytest.fixture(scope="module")
def witnessed() -> list[Object]:
    """Return a cluster whose nodes ping each other, and in which `new-1` has all pods."""
    web, beat, plain = (workload(name, 1) for name in ("web", "beat", "plain"))
    clock = workload("clock", 1, kind="StatefulSet")
    for item in (web, beat):
        item["spec"]["template"]["metadata"]["labels"]["decube.io/application"] = "shop"
    for item in (beat, clock):
        item["spec"]["template"]["metadata"]["annotations"] = {SINGLETON: item["metadata"]["name"]}
    objects = list(
        map(json.loads, new_cluster(1, [shop()[0], web, beat, clock, plain, database()]))
    )
    for obj in objects:
        if obj["kind"] == "Node":
            obj["metadata"].setdefault("annotations", {})[ISOLATES_PODS] = "true"
        elif obj["kind"] == "PersistentVolumeClaim":
            status = json.dumps({"state": "Current", "node": "new-2"})
            obj["metadata"]["annotations"] |= {REPLICATED: "true", STATUS: status}
    return objects


def outages(entries: list[Entry]) -> dict[str, str]:
    workloads = (entry for entry in entries if entry.category == "workload")
    return {entry.subject.name: entry.message.rpartition("; ")[2] for entry in workloads}


def test_a_loss_takes_as_long_as_in_the_cluster(witnessed: list[Object]) -> None:
    """All pods waited for 340 s. With `--survive`, replicated volumes were stranded."""
    objects = [json.dumps(obj).encode() for obj in witnessed]
    expected = {
        "web": "is down for about 7 s",
        **dict.fromkeys(("beat", "clock", "db"), "is down for about 20 s"),
        "plain": "is down for about 6 minutes",
    }
    report = plan(objects, AddMachines(count=2), LoseMachine(node="new-1"))
    assert outages(report.entries) == expected
    assert outages(plan(objects, AddMachines(count=2), survive=1).losses[0].entries) == expected


def test_two_lost_machines_of_four_are_too_many_for_witnesses(witnessed: list[Object]) -> None:
    objects = [json.dumps(obj).encode() for obj in witnessed]
    losses = LoseMachine(node="new-1"), LoseMachine(node="new-2")
    found = outages(plan(objects, AddMachines(count=3), *losses).entries)
    assert (found["web"], found["db"]) == ("is down for about 6 minutes", "goes down")


def test_deleted_claim_takes_its_volume_and_a_quota_blocks_pods(cluster: list[bytes]) -> None:
    quota = manifest("v1", "ResourceQuota", "few", spec={"hard": {"requests.memory": "1Gi"}})
    report = plan(
        cluster,
        Delete(group="apps", resource="statefulsets", name="db"),
        Delete(resource="persistentvolumeclaims", name="data-db-0"),
        quota,
        workload("big", 4, memory="300Mi"),
    )
    reasons = {entry.reason for entry in report.entries}
    assert {"VolumeDeleted", "QuotaExceeded", "ReplicasMissing"} <= reasons


def test_a_tighter_quota_stops_the_rollout_that_follows_it() -> None:
    """The new pod slipped in before the quota's status had the limit, so this was safe."""

    def quota(pods: int) -> Object:
        return manifest("v1", "ResourceQuota", "few", spec={"hard": {"pods": str(pods)}})

    one = new_cluster(1, [quota(2), workload("web", 1)])
    report = plan(one, quota(1), workload("web", 1, image="a:2"))
    assert "RolloutStuck" in {entry.reason for entry in report.entries}


def test_changes_need_the_permissions_of_their_user(cluster: list[bytes]) -> None:
    user = Identity(name="ada", groups=("system:authenticated",))
    report = plan(cluster, Scale(resource="deployments", name="web", replicas=0), user=user)
    assert [(entry.category, entry.reason) for entry in report.entries] == [
        ("rejected", "Forbidden")
    ]


def test_broken_pods_stay_broken_and_are_shown_apart(cluster: list[bytes]) -> None:
    objects = list(map(json.loads, cluster))
    for pod in (obj for obj in objects if obj["kind"] == "Pod"):
        if pod["metadata"]["name"].startswith("web"):
            waiting = {"waiting": {"reason": "ImagePullBackOff"}}
            pod["status"]["containerStatuses"][0] |= {"state": waiting, "ready": False}
            pod["status"]["conditions"] = [{"type": "Ready", "status": "False"}]
    encoded = [json.dumps(obj).encode() for obj in objects]
    report = plan(encoded, Scale(resource="deployments", name="web", replicas=4))
    assert lines(report.entries, "workload") == [
        "deployment/web 1 pod starts; 0 of 4 are available in the end"
    ]
    assert "deployment/web" in {str(entry.subject) for entry in report.existing}


def test_new_kinds_and_namespaces_work_and_webhooks_are_not_called(cluster: list[bytes]) -> None:
    schema = {"openAPIV3Schema": {"type": "object"}}
    spec = {
        "group": "example.com",
        "scope": "Namespaced",
        "names": {"plural": "cakes", "kind": "Cake"},
        "versions": [{"name": "v1", "served": True, "storage": True, "schema": schema}],
    }
    cake = manifest("example.com/v1", "Cake", "one")
    cake["metadata"]["namespace"] = "bakery"
    rule = {"apiGroups": ["*"], "apiVersions": ["*"], "operations": ["*"], "resources": ["cakes"]}
    webhook = {
        "name": "cakes.example.com",
        "rules": [rule],
        "clientConfig": {"service": {"namespace": "default", "name": "absent"}},
        "sideEffects": "None",
        "admissionReviewVersions": ["v1"],
    }
    kind = ("admissionregistration.k8s.io/v1", "ValidatingWebhookConfiguration")
    changes = (
        manifest(*kind, "cakes", webhooks=[webhook]),
        cake,
        manifest(
            "apiextensions.k8s.io/v1", "CustomResourceDefinition", "cakes.example.com", spec=spec
        ),
        manifest("v1", "Namespace", "bakery"),
    )
    report = plan(cluster, *changes)
    assert report.verdict == "unknown"
    unexamined = {entry.reason for entry in report.entries if entry.category == "unknown"}
    assert unexamined == {"KindNotExamined", "WebhookNotCalled", "OperatorNotRun"}
    (rejected,) = lines(plan(cluster, *changes, calls_webhooks=True).entries, "rejected")
    assert "failed calling webhook" in rejected


def test_unknown_fields_and_kinds_of_another_cluster_are_no_change(cluster: list[bytes]) -> None:
    objects = [*map(json.loads, cluster), manifest("future.k8s.io/v1", "Novelty", "one")]
    web = workload("web", 3)
    for obj in (*objects, web):
        if obj["kind"] in ("Deployment", "ReplicaSet"):
            obj["spec"]["template"]["spec"]["novelty"] = True
    encoded = [json.dumps(obj).encode() for obj in objects]
    report = plan(encoded, web, settings=ClusterSettings(is_foreign=True))
    assert report.verdict == "no-change"
    assert {entry.reason for entry in report.unknowns} == {"UnknownKind", "UnknownFields"}


@pytest.mark.parametrize(
    "limits", [SandboxLimits(time_s=0.05), SandboxLimits(memory_bytes=1024**2)]
)
def test_sandbox_is_stopped_at_its_limits(cluster: list[bytes], limits: SandboxLimits) -> None:
    with pytest.raises(Exhausted, match="the plan"):
        asyncio.run(run_sandbox(PlanRequest(), cluster, limits))


def test_the_pods_of_another_cluster_get_no_calls_of_webhooks(cluster: list[bytes]) -> None:
    """The command dialled their IPs, which in its own network can be those of strangers."""
    rule = {"apiGroups": [""], "apiVersions": ["*"], "operations": ["*"], "resources": ["secrets"]}
    webhook = {
        "name": "secrets.example.com",
        "rules": [rule],
        "clientConfig": {"service": {"namespace": "default", "name": "absent"}},
        "sideEffects": "None",
        "admissionReviewVersions": ["v1"],
    }
    kind = ("admissionregistration.k8s.io/v1", "ValidatingWebhookConfiguration")
    changes = (manifest(*kind, "policy", webhooks=[webhook]), manifest("v1", "Secret", "new"))
    report = plan(cluster, *changes, calls_webhooks=True, settings=ClusterSettings(is_foreign=True))
    assert report.verdict == "unknown"
    assert "only the cluster reaches" in str(lines(report.entries, "unknown"))


def test_a_team_at_its_quota_lets_the_cluster_settle(cluster: list[bytes]) -> None:
    """Its quota counted the Event of each retry, so every plan of anyone ran for two hours."""
    hard = {"requests.memory": "1Gi", "decube.io/objects": "10k", "decube.io/object-bytes": "64Mi"}
    quota = manifest("v1", "ResourceQuota", "team", spec={"hard": hard})
    assert plan(cluster, quota, workload("big", 900, memory="300Mi")).is_settled


@pytest.mark.parametrize(
    ("seconds", "line", "is_unknown"),
    [(600, "1 pod moves; at least 1 stays available", False), (86_400, "1 pod is lost", True)],
)
def test_long_toleration_is_waited_for_or_named(seconds: int, line: str, is_unknown: bool) -> None:  # noqa: FBT001
    web = workload("web", 2)
    toleration = {"operator": "Exists", "effect": "NoExecute", "tolerationSeconds": seconds}
    web["spec"]["template"]["spec"]["tolerations"] = [toleration]
    report = plan(new_cluster(2, [web]), LoseMachine(node="new-1"))
    assert lines(report.entries, "workload")[0].startswith(f"deployment/web {line}")
    assert ("LaterEffects" in {entry.reason for entry in report.entries}) is is_unknown


def test_rollout_with_long_pauses_is_followed_to_its_end(cluster: list[bytes]) -> None:
    slow = workload("web", 3, image="a:2")
    slow["spec"] |= {"minReadySeconds": 500, "progressDeadlineSeconds": 900}
    assert lines(plan(cluster, slow).entries, "workload") == [
        "deployment/web 3 pods are replaced; at least 3 stay available"
    ]


def test_new_machine_is_used_before_a_drain_and_ordinals_are_not_mixed_up() -> None:
    crowded = database()
    crowded["spec"]["replicas"] = 2
    crowded["spec"]["template"]["spec"]["containers"][0]["resources"]["requests"]["memory"] = "5Gi"
    objects = new_cluster(1, [shop()[0], crowded, service("db")])
    report = plan(objects, AddMachines(), Drain(node="new-1"))
    (line,) = lines(report.entries, "service", "workload")
    assert line.startswith("statefulset/db db-0 stops; db-1 starts; db-0 stays Pending; 1 of 2")
